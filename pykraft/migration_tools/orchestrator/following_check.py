"""Queries the brokers at each poll during dual write, and keeps the time since which each of them lags."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.image.metadata_image import MetadataImage
from pykraft.migration_tools.orchestrator import following, rollback_risks
from pykraft.migration_tools.orchestrator.behaviour_check import advertised_listeners
from pykraft.migration_tools.orchestrator.broker_views import Brokers, BrokerView, Listeners
from pykraft.migration_tools.orchestrator.following import Following, Lag, Symptom
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode
from pykraft.migration_tools.orchestrator.partitions import Partition
from pykraft.migration_tools.orchestrator.state import ClusterState, NodeState, without_effect
from pykraft.migration_tools.status import StatusFacts
from pykraft.zookeeper.port import ZooKeeperPort

CONCURRENT_QUERIES_MAX: Final = 10
NO_NEWS: Final = "no leader is known to have changed since this controller took over"


class LagLimits(NamedTuple):
    """A broker that lags is queried again for `in_flight_s`. It is cut off after `cut_off_s`, or after `starting_s` if
    it has yet to register. A rollback causes an outage for a broker only after `beyond_doubt_s`."""

    in_flight_s: float = 0.5
    cut_off_s: float = 10.0
    starting_s: float = 30.0
    beyond_doubt_s: float = 60.0


class _Report(NamedTuple):
    """A broker's view and symptoms. `gap` says why it was not queried about all topics."""

    view: BrokerView | None
    symptoms: Sequence[Symptom]
    gap: str = ""


class FollowingCheck:
    """The check of one orchestrator. `brokers` gives access to the brokers that have these listeners."""

    def __init__(self, brokers: Callable[[Listeners], Brokers], limits: LagLimits | None = None) -> None:
        self._brokers = brokers
        self._limits = limits or LagLimits()
        self._leader_epoch = -1
        self._since_s: dict[int, dict[Symptom, float]] = {}

    async def added_to(
        self,
        state: ClusterState,
        port: ZooKeeperPort,
        partitions: Sequence[Partition],
        controller: KafkaConfig,
        *,
        forward: bool,
    ) -> ClusterState:
        """Return the state with its `following`. For a rollback, the replicas that cannot catch up under this
        controller no longer count as under-replicated. Raises NodeRequestError, ZnodeError, ZooKeeperError."""
        status = state.status
        repeated = [] if forward else _restarting_again(state)
        nodes = list(dict.fromkeys([*_followers(state), *repeated]))
        if status is None or not nodes:
            self._since_s = {}
            return state
        if status.leader_epoch != self._leader_epoch:
            self._leader_epoch = status.leader_epoch
            self._since_s = {}
        restarting = {node.node_id for node in nodes if node.mode is Mode.KRAFT or node in repeated}
        brokers = self._brokers(await advertised_listeners(port, state, dict.fromkeys(restarting, Mode.KRAFT)))
        reports = await self._reports(brokers, status, nodes, following.sampled_topics(status))
        needs_all_topics = not forward and (not restarting or any(report.symptoms for report in reports.values()))
        if needs_all_topics and len(status.image.topics_by_name) > following.SAMPLED_TOPICS_MAX:
            reports = await self._reports(brokers, status, nodes, list(status.image.topics_by_name))
        found = self._following(status, nodes, reports)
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
        """Return the partitions whose messages a rollback would lose, by an image that no controller serves.

        Raises NodeRequestError if a running broker does not respond and is fenced, since it may still act as a leader.
        """
        listeners = await advertised_listeners(port, state, {})
        brokers = self._brokers(listeners)
        views = {}
        for node in state.nodes:
            if node.runs and node.node_id in listeners:
                try:
                    views[node.node_id] = await brokers.view(node.node_id, list(image.topics_by_name))
                except NodeRequestError:
                    registration = image.brokers.get(node.node_id)
                    if registration is None or registration.fenced:
                        raise
        return sorted(await rollback_risks.unreplicated(brokers, image, views, restarting=()))

    async def _reports(
        self, brokers: Brokers, status: StatusFacts, nodes: Sequence[NodeState], topics: Sequence[str]
    ) -> dict[int, _Report]:
        reports = {}
        limiter = trio.CapacityLimiter(CONCURRENT_QUERIES_MAX)

        async def query(broker_id: int) -> None:
            patience_s = 0 if self._since_s.get(broker_id) else self._limits.in_flight_s
            async with limiter:
                reports[broker_id] = await async_poll(
                    lambda: _report(brokers, status, broker_id, topics),
                    patience_s,
                    until=lambda report: not report.symptoms,
                )

        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(query, node.node_id)
        return dict(sorted(reports.items()))

    def _following(self, status: StatusFacts, nodes: Sequence[NodeState], reports: Mapping[int, _Report]) -> Following:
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
            elif not following.is_proven(status, node.node_id, report.view):
                unproven[node.node_id] = report.gap or NO_NEWS
        unqueried = {broker_id: report.gap for broker_id, report in reports.items() if report.gap}
        return Following(lags=lags, unproven=unproven, unqueried=unqueried)


def _followers(state: ClusterState) -> list[NodeState]:
    """Return the brokers that should follow the KRaft controller now. None does before the copy."""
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
    """Return the brokers that may still lead partitions in their former mode, because their change is unfinished."""
    if not state.is_dual_write:
        return []
    running = (node for node in state.nodes if node.runs and node.node_id in state.registered)
    return [node for node in running if node.is_due or (node.is_starting and without_effect(state, node))]


async def _report(brokers: Brokers, status: StatusFacts, broker_id: int, topics: Sequence[str]) -> _Report:
    try:
        view = await brokers.view(broker_id, topics)
    except NodeRequestError as error:
        return _Report(None, list(following.symptoms(status, broker_id, None, topics)), str(error))
    gap = f"the plan's login may not describe {some(sorted(view.hidden))}" if view.hidden else ""
    return _Report(view, list(following.symptoms(status, broker_id, view, topics)), gap)
