"""Queries the brokers at each poll during dual write, and keeps the time since which each of them lags.

The status and `run` share this check. Only `run` calls `prove`, which changes the cluster.
"""

import heapq
import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.actions.probe_topic import probe_topic
from pykraft.toolkit.migration.orchestrator.behaviour_check import advertised_listeners
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState, without_effect
from pykraft.toolkit.migration.orchestrator.observation import following, rollback_risks
from pykraft.toolkit.migration.orchestrator.observation.broker_views import Brokers, BrokerView, Listeners
from pykraft.toolkit.migration.orchestrator.observation.following import Following, Lag, Symptom
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts
from pykraft.toolkit.migration.progress.status_facts import WATCH_INTERVAL_S
from pykraft.zookeeper.port import ZooKeeperPort

CONCURRENT_QUERIES_MAX: Final = 10
PARTITIONS_IN_FLIGHT_MAX: Final = 30_000
"""The approximate limit on partitions in concurrent broker queries, to bound memory and avoid timeouts."""
SYMPTOMS_MAX: Final = 100
"""The maximum number of signs of metadata lag that are kept per broker. The oldest are kept."""
PROOF_PAUSE_S: Final = 30.0
"""The pause after a proof that has left a doubt or has failed. It doubles each time, until the next election."""
NO_NEWS: Final = "no leader is known to have changed since this controller took over"


class LagLimits(NamedTuple):
    """The time limits for a broker whose metadata lags.

    The broker is queried again for up to `in_flight_s`, in case an update is in flight. It counts as cut off from the
    controller after `cut_off_s`, or after `starting_s` if it has yet to register. If stopping a node would make
    partitions unwritable, a rollback waits until the lag has lasted `beyond_doubt_s`.
    """

    in_flight_s: float = 0.5
    cut_off_s: float = 10.0
    starting_s: float = 30.0
    beyond_doubt_s: float = 60.0


class _Report(NamedTuple):
    """The result of querying one broker: its partitions and signs of lag. `gap` says why the view is incomplete."""

    view: BrokerView | None
    symptoms: Sequence[Symptom]
    gap: str = ""
    is_proven: bool = False


class _UpToDate(NamedTuple):
    """The last metadata offset at which a broker, in this broker epoch, was seen to be up to date on all partitions."""

    broker_epoch: int
    offset: int


@dataclass
class _Proofs:
    """What the probe topics have shown under one active controller. They are deleted, so the log no longer shows it."""

    proven: set[int] = field(default_factory=set)
    refuted: dict[int, Symptom] = field(default_factory=dict)
    obstacle: str = ""
    due_s: float = -math.inf
    pause_s: float = PROOF_PAUSE_S


class FollowingCheck:
    """Checks that the brokers get metadata from the active controller. `brokers` creates the client for queries."""

    def __init__(self, brokers: Callable[[Listeners], Brokers], limits: LagLimits | None = None) -> None:
        self._brokers = brokers
        self._limits = limits or LagLimits()
        self._leader_epoch = -1
        self._since_s: dict[int, dict[Symptom, float]] = {}
        self._up_to_date: dict[int, _UpToDate] = {}
        self._proofs = _Proofs()

    async def of_status(
        self, read: Callable[[], Awaitable[StatusFacts]], port: ZooKeeperPort, report: Callable[[str], None]
    ) -> Following:
        """Check the unfenced brokers without a plan. A lag is watched for as long as one may be normal.

        `read` returns the present status. Raises NodeRequestError, ZnodeError, ZooKeeperError.
        """

        async def check() -> Following:
            status = await read()
            nodes = [
                NodeState(broker.id, Kind.BROKER, Mode.MIGRATION if broker.is_migrating_zk_broker else Mode.KRAFT)
                for broker in status.image.brokers.values()
                if not broker.fenced
            ]
            state = ClusterState(nodes=nodes, status=status, zookeeper=status.zookeeper)
            return (await self.added_to(state, port, (), KafkaConfig.of({}), forward=True)).following

        if not (found := await check()).lags or found.cut_off:
            return found
        limit_s = self._limits.cut_off_s
        report(f"broker {some(found.lags)} lags behind the controller: watching for up to {limit_s:g} s")
        return await async_poll(check, limit_s, until=lambda now: not now.lags, interval_s=WATCH_INTERVAL_S)

    async def prove(
        self, state: ClusterState, port: ZooKeeperPort, log: LeadersLog, warn: Callable[[str], None]
    ) -> None:
        """Create a topic, see which of the provable brokers learn of it, and delete it. Later polls have the result.

        Raises ZnodeError, ZooKeeperError.
        """
        assert state.status is not None
        proofs, doubted = self._proofs, state.following.provable
        brokers = self._brokers(await advertised_listeners(port, state, {}))
        unfenced = sum(not broker.fenced for broker in state.status.image.brokers.values())
        proofs.refuted, proofs.obstacle = {}, ""
        try:
            async with probe_topic(log, unfenced, warn) as name:
                status = replace(state.status, image=await log.image())
                if name not in status.image.topics_by_name:
                    raise NodeRequestError(f"the metadata log lacks the new topic {name}")
                reports = await async_poll(
                    partial(self._reports, brokers, status, dict.fromkeys(doubted, (name,))),
                    self._limits.cut_off_s,
                    until=lambda found: not any(each.symptoms for each in found.values()),
                )
        except NodeRequestError as error:
            reports, proofs.obstacle = {}, f"a new topic could not prove it: {error}"
        for broker_id, report in reports.items():
            if report.symptoms:
                proofs.refuted[broker_id] = Symptom(report.symptoms[0].link, "has not learned of a new topic")
            elif report.gap:
                proofs.obstacle = report.gap
            else:
                proofs.proven.add(broker_id)
        if not doubted <= proofs.proven:
            proofs.due_s, proofs.pause_s = trio.current_time() + proofs.pause_s, 2 * proofs.pause_s

    async def added_to(
        self,
        state: ClusterState,
        port: ZooKeeperPort,
        partitions: Sequence[Partition],
        controller: KafkaConfig,
        *,
        forward: bool,
    ) -> ClusterState:
        """Check whether the brokers get the controller's metadata, and return `state` with the result in `following`.

        In a rollback, replicas that cannot catch up under this controller are also removed from `under_replicated`.
        Raises NodeRequestError, ZnodeError, ZooKeeperError.
        """
        status = state.status
        repeated = [] if forward else _restarting_again(state)
        nodes = list(dict.fromkeys([*_followers(state), *repeated]))
        if status is None or not nodes:
            self._since_s = {}
            return state
        if status.leader_epoch != self._leader_epoch:
            self._leader_epoch = status.leader_epoch
            self._since_s, self._up_to_date, self._proofs = {}, {}, _Proofs()
        restarting = {node.node_id for node in nodes if node.mode is Mode.KRAFT or node in repeated}
        brokers = self._brokers(await advertised_listeners(port, state, dict.fromkeys(restarting, Mode.KRAFT)))
        sample = following.sampled_topics(status)
        reports = await self._reports(brokers, status, {node.node_id: sample for node in nodes})
        needs_all_topics = not forward and (not restarting or any(report.symptoms for report in reports.values()))
        if needs_all_topics and len(status.image.topics_by_name) > len(sample):
            reports = await self._complete_reports(brokers, status, reports, sample)
        found = self._following(nodes, reports, self._proofs if forward else _Proofs())
        if forward or not found.lags:
            return replace(state, following=found)
        views = {broker_id: report.view for broker_id, report in reports.items() if report.view is not None}
        at_risk = await rollback_risks.unreplicated(brokers, status.image, views, restarting)
        if found.cut_off:
            at_risk |= rollback_risks.unclean_elections(status.image, controller, partitions, restarting)
        outages = {broker_id: rollback_risks.outage(partitions, broker_id, found.lags) for broker_id in restarting}
        return replace(
            state,
            following=replace(found, at_risk=at_risk, outages=outages),
            under_replicated=rollback_risks.recoverable(state.under_replicated, partitions, found.cut_off),
        )

    async def at_risk_without_quorum(self, state: ClusterState, port: ZooKeeperPort, image: MetadataImage) -> list[str]:
        """Return the partitions whose messages a rollback would lose, judging by `image` since the quorum is down.

        Raises NodeRequestError if a running broker does not respond and is fenced, since it may still act as a leader.
        """
        listeners = await advertised_listeners(port, state, {})
        brokers = self._brokers(listeners)
        views = {}
        for node in state.nodes:
            if node.runs and node.node_id in listeners:
                try:
                    view = await brokers.view(node.node_id, list(image.topics_by_name))
                    views[node.node_id] = rollback_risks.own_part(image, node.node_id, view)
                except NodeRequestError:
                    registration = image.brokers.get(node.node_id)
                    if registration is None or registration.fenced:
                        raise
        return sorted(await rollback_risks.unreplicated(brokers, image, views, restarting=()))

    async def _complete_reports(
        self, brokers: Brokers, status: StatusFacts, sampled: Mapping[int, _Report], sample: Sequence[str]
    ) -> dict[int, _Report]:
        """Query each broker about the topics that it hosts or may have stale metadata for; return reports by broker id.

        If a broker receives the controller's updates, only topics that changed since the copy from ZooKeeper, or since
        its last full check, can be stale. That includes partitions that were moved off the broker. Other brokers are
        queried about all topics. A broker that has restarted in migration mode since the copy also gets one full check.
        """
        every_topic, hosted = following.all_topics(status), following.hosted_topics(status.image)
        changed_since = cache(partial(following.changed_topics, status))

        def doubtful_topics(broker_id: int) -> Sequence[str]:
            own = hosted.get(broker_id, set()).union(sample)
            changed = changed_since(self._first_unchecked_offset(status, broker_id))
            return every_topic if len(changed) == len(every_topic) else sorted(own | changed)

        queried = {broker_id: doubtful_topics(broker_id) for broker_id, report in sampled.items() if _follows(report)}
        reports = await self._reports(brokers, status, queried)
        had_all = {broker_id for broker_id, topics in queried.items() if len(topics) == len(every_topic)}
        reports = {id_: report for id_, report in reports.items() if _follows(report) or id_ in had_all}
        reports |= await self._reports(brokers, status, dict.fromkeys(sampled.keys() - reports.keys(), every_topic))
        self._up_to_date = {
            broker_id: _UpToDate(status.image.brokers[broker_id].epoch, status.image.offset)
            for broker_id, report in reports.items()
            if _follows(report)
        }
        return dict(sorted(reports.items()))

    def _first_unchecked_offset(self, status: StatusFacts, broker_id: int) -> int:
        checked, registration = self._up_to_date.get(broker_id), status.image.brokers[broker_id]
        if checked is not None and checked.broker_epoch == registration.epoch:
            return checked.offset + 1
        # A broker's epoch is the offset of its registration. After a restart it may have got only the later changes.
        may_lack_the_copy = registration.is_migrating_zk_broker and registration.epoch > status.history.copy_offset
        return 0 if may_lack_the_copy else status.history.copy_offset

    async def _reports(
        self, brokers: Brokers, status: StatusFacts, topics: Mapping[int, Sequence[str]]
    ) -> dict[int, _Report]:
        """Query the brokers' metadata concurrently, and return a report per broker. `topics` is keyed by broker id."""
        reports = {}
        most = max(topics.values(), key=len, default=())
        partitions = sum(len(status.image.topics_by_name[name].partitions) for name in most)
        limiter = trio.CapacityLimiter(min(CONCURRENT_QUERIES_MAX, 1 + PARTITIONS_IN_FLIGHT_MAX // (partitions + 1)))

        async def query(broker_id: int) -> None:
            since_s = self._since_s.get(broker_id, {})
            async with limiter:
                reports[broker_id] = await async_poll(
                    lambda: _report(brokers, status, broker_id, topics[broker_id], since_s),
                    0 if since_s else self._limits.in_flight_s,
                    until=lambda report: not report.symptoms,
                )

        async with trio.open_nursery() as nursery:
            for broker_id in topics:
                nursery.start_soon(query, broker_id)
        return dict(sorted(reports.items()))

    def _following(self, nodes: Sequence[NodeState], reports: Mapping[int, _Report], proofs: _Proofs) -> Following:
        now_s = trio.current_time()
        self._since_s = {
            broker_id: {symptom: self._since_s.get(broker_id, {}).get(symptom, now_s) for symptom in report.symptoms}
            for broker_id, report in reports.items()
        }
        lags = {}
        unproven = {}
        for node in nodes:
            report = reports[node.node_id]
            if since_s := self._since_s[node.node_id]:
                oldest = min(since_s, key=since_s.__getitem__)
                lasted_s = now_s - since_s[oldest]
                limit_s = self._limits.starting_s if node.is_starting else self._limits.cut_off_s
                lags[node.node_id] = Lag(oldest, lasted_s >= limit_s, lasted_s >= self._limits.beyond_doubt_s)
            elif report.is_proven or node.node_id in proofs.proven:
                continue
            elif node.node_id in proofs.refuted and now_s < proofs.due_s:
                lags[node.node_id] = Lag(proofs.refuted[node.node_id], is_cut_off=True)
            else:
                unproven[node.node_id] = report.gap or proofs.obstacle or NO_NEWS
        provable = frozenset(each for each in unproven if reports[each].view is not None and now_s >= proofs.due_s)
        unqueried = {broker_id: report.gap for broker_id, report in reports.items() if report.gap}
        return Following(lags=lags, unproven=unproven, unqueried=unqueried, provable=provable)


def _followers(state: ClusterState) -> list[NodeState]:
    """Return the running brokers that should get their metadata from the KRaft controller; none outside dual write."""
    if not state.is_dual_write or state.zookeeper is None:
        return []
    found = []
    for node in state.nodes:
        if node.mode is Mode.MIGRATION:
            has_started = node.node_id in state.zookeeper.brokers and not node.has_old_znode
        else:
            has_started = node.mode is Mode.KRAFT and not node.is_starting
        if node.kind is Kind.BROKER and node.runs and has_started and not node.is_due:
            found.append(node)
    return found


def _restarting_again(state: ClusterState) -> list[NodeState]:
    """Return the brokers whose restart is pending or had no effect, so they may still lead in their old mode."""
    if not state.is_dual_write:
        return []
    running = (node for node in state.nodes if node.runs and node.node_id in state.registered)
    return [node for node in running if node.is_due or (node.is_starting and without_effect(state, node))]


def _follows(report: _Report) -> bool:
    """Whether a broker's report is complete, shows no outdated metadata, and shows a KRaft controller."""
    return report.view is not None and bool(report.view.has_kraft_controller) and not (report.symptoms or report.gap)


async def _report(
    brokers: Brokers, status: StatusFacts, broker_id: int, topics: Sequence[str], since_s: Mapping[Symptom, float]
) -> _Report:
    """Query a broker about `topics`, and report where its metadata differs from the controller's log.

    `since_s` maps the differences (symptoms) of the broker's last report to the times at which they began.
    """
    try:
        view = await brokers.view(broker_id, topics)
        gap = f"pykraft's login may not describe {some(sorted(view.hidden))}" if view.hidden else ""
    except NodeRequestError as error:
        view, gap = None, str(error)
    found = following.symptoms(status, broker_id, view, topics)
    oldest = heapq.nsmallest(SYMPTOMS_MAX, found, key=lambda symptom: since_s.get(symptom, math.inf))
    is_proven = not oldest and following.is_proven(status, broker_id, view)
    return _Report(view and rollback_risks.own_part(status.image, broker_id, view), oldest, gap, is_proven)
