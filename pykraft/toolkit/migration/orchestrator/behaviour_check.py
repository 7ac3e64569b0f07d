"""Decides when a migration records the cluster's behaviour, and what it compares the cluster with.

* What no admin request changes, such as addresses, defaults and policies, must be as in the baseline.
* Topics, ACLs, quotas and users must be as in the store that the brokers read now.
* The copy from ZooKeeper must have what the brokers showed before it, except for the changes of clients.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

import msgspec

from pykraft.client.metadata_log import read_image
from pykraft.client.quorum import NodeRequestError
from pykraft.client.zk_reader import read_contents
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.formats import FormatVersionError
from pykraft.common.polling import async_poll
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol, parse_protocol
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.toolkit.migration.behaviour import review
from pykraft.toolkit.migration.behaviour.baseline import Baseline, delete_baseline, read_baseline, write_baseline
from pykraft.toolkit.migration.behaviour.comparison import (
    Difference,
    altered_configs,
    differences,
    differences_from_store,
    latest_offsets,
    set_before,
)
from pykraft.toolkit.migration.behaviour.copy_check import lost_in_copy, traces_so_far
from pykraft.toolkit.migration.behaviour.listener import Listener
from pykraft.toolkit.migration.behaviour.observation import Aspect, Observation
from pykraft.toolkit.migration.behaviour.observer import Logins, Target, observe
from pykraft.toolkit.migration.behaviour.stored import Stored, stored_in_log, stored_in_zookeeper
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.comparison.live_comparison import NoAuthTolerantClient
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S, LeadersLog
from pykraft.toolkit.migration.orchestrator.coordination.tightening import acls_of_state
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.zk_survey import registered_brokers
from pykraft.toolkit.migration.settings.setting_readers import CONTROL_PLANE_LISTENER
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ZooKeeperPort

CONFIRM_S: Final = 10.0
"""How long a difference must persist to be reported, since a restarted broker may briefly lack metadata."""
CONFIRM_PAUSE_S: Final = 0.5
UNREACHABLE_ID: Final = f"{Code.NOT_COMPARED}:unreachable"
_LEFT_TO_THE_STORE: Final = Aspect.REPLICAS, Aspect.TOPIC_CONFIG, Aspect.ACL, Aspect.QUOTA, Aspect.SCRAM
"""The aspects that a baseline does not keep. It keeps the topics, to probe the policies with the same one."""

type ReadStored = Callable[[ZooKeeperPort | None, Nodes, Target], Awaitable[Stored]]


class Occasion(Enum):
    DRY_RUN = auto()
    """A dry run, which stores no baseline."""
    CHANGE = auto()
    """A node is about to restart on the way to KRaft."""
    REACHED = auto()
    ROLLED_BACK = auto()
    """A rollback has finished, so differences are only warnings."""


class Nodes(NamedTuple):
    """How to reach the cluster: one broker's config, for the listener names, and the controllers' addresses and log."""

    broker: KafkaConfig
    controllers: Sequence[str]
    log: LeadersLog


class _Look(NamedTuple):
    """A reading of the store, the observation that followed it, and the unaccepted differences."""

    stored: Stored
    shown: Observation
    changed: list[Difference]


class BehaviourCheck:
    """Records the cluster's behaviour and compares it at later steps.

    `observe` and `read_stored` may be replaced for simulated brokers.
    """

    def __init__(self, logins: Logins, acceptances: Acceptances) -> None:
        self.observe: Callable[[Target], Awaitable[Observation]] = partial(observe, logins)
        self.read_stored: ReadStored = _read_stored
        self._acceptances = acceptances
        self._baseline: Baseline | None = None

    async def review(
        self, port: ZooKeeperPort | None, state: ClusterState, nodes: Nodes, occasion: Occasion
    ) -> list[Finding]:
        """Record or compare the behaviour of a healthy cluster, and return the blockers and warnings.

        `port` is None once ZooKeeper may be gone. While a rollback is possible, raises FormatVersionError,
        NodeRequestError, ZnodeError, ZooKeeperError.
        """
        is_finalizing = state.has_begun_finalizing
        is_restarting = any(n.kind is Kind.BROKER and (n.is_due or n.is_starting or not n.runs) for n in state.nodes)
        if is_restarting or state.wrong_users or (is_finalizing and occasion is not Occasion.REACHED):
            return []  # Nothing may delay the end of a restart, or of finalizing.
        can_stop = not is_finalizing and occasion is not Occasion.ROLLED_BACK
        try:
            found = await self._review(port, state, nodes, occasion, can_stop=can_stop)
        except (FormatVersionError, NodeRequestError, znodes.ZnodeError, ZooKeeperError) as error:
            if can_stop and not isinstance(error, NodeRequestError):
                raise
            if can_stop and not self._acceptances.accepts(UNREACHABLE_ID):
                raise NodeRequestError(
                    f"the cluster's behaviour cannot be compared: {error}. To go on without the comparison, add"
                    f' "{UNREACHABLE_ID}" to `accept` in the plan'
                ) from error
            found = review.gap_findings(Observation(gaps={"behaviour": str(error)}))
        return [each for each in self._acceptances.apply(found) if each.severity is not Severity.ACCEPTED]

    async def forget(self, port: ZooKeeperPort) -> None:
        """Delete the baseline after a rollback. Raises ZooKeeperError."""
        self._baseline = None
        await delete_baseline(port)

    async def _review(
        self, port: ZooKeeperPort | None, state: ClusterState, nodes: Nodes, occasion: Occasion, *, can_stop: bool
    ) -> list[Finding]:
        is_begun = set(_broker_modes(state).values()) != {Mode.ZOOKEEPER}
        if port is not None:
            self._baseline = await read_baseline(port)
        baseline = self._baseline
        has_baseline = baseline is not None and bool(baseline.observation.listener)
        if not has_baseline and not can_stop:
            return []
        target, lost = await _target(port, state, nodes), list[Difference]()
        traces = None if port is None or _is_kraft_in_charge(state) else await traces_so_far(port)
        if can_stop and not (is_begun and has_baseline):
            stored, now, changed = await self._compare(port, state, nodes, target, None)
            unserved = [each for each in changed if each.aspect in (Aspect.TOPIC, Aspect.REPLICAS)]
            changed = [each for each in changed if each not in unserved]
            baseline = Baseline(
                observation=_for_a_baseline(now),
                recorded_s=real_time.time(),
                is_late=is_begun,
                dynamic=stored.dynamic,
                unserved=[each.id for each in unserved],
            )
            findings = review.policy_findings(now)
        else:
            assert baseline is not None
            stored, now, changed = await self._compare(port, state, nodes, target, baseline)
            findings = []
            if port is not None and baseline.before_copy is not None and state.is_dual_write:
                lost, unexplained = await lost_in_copy(
                    port, baseline.before_copy, await nodes.log.image(), partial(_copy, nodes.log)
                )
                lost = review.unaccepted(lost, self._acceptances)
                findings = review.unexplained_findings(review.unaccepted(unexplained, self._acceptances))
            offsets = latest_offsets(baseline.observation, now)
            baseline = msgspec.structs.replace(
                baseline,
                observation=msgspec.structs.replace(baseline.observation, end_offsets=offsets),
                fallen=[each for each in changed if each.aspect == Aspect.END_OFFSET],
                before_copy=None if state.is_dual_write and not lost else baseline.before_copy,
            )
        if traces is not None:
            baseline = msgspec.structs.replace(baseline, before_copy=traces.having(now, stored))
        changed = [*{each.id: each for each in (*changed, *lost)}.values()]
        findings += review.difference_findings(changed, baseline, can_stop=can_stop, lost=lost)
        if port is not None and can_stop and occasion is not Occasion.DRY_RUN:
            if baseline != self._baseline:
                await write_baseline(port, baseline, await acls_of_state(port))
            self._baseline = baseline
        if can_stop:
            findings += review.wrong_id_findings(now)
        if baseline.is_late and now.listener:
            findings.append(review.late_finding())
            inherited = review.unaccepted(set_before(baseline.observation, now), self._acceptances)
            findings += review.difference_findings(inherited, baseline, can_stop=False)
        return findings + review.gap_findings(now)

    async def _compare(
        self, port: ZooKeeperPort | None, state: ClusterState, nodes: Nodes, target: Target, baseline: Baseline | None
    ) -> _Look:
        """Observe the cluster, and compare it with the store and, if there is one, with the baseline.

        A difference counts only if the brokers keep showing that value, since a client may just have changed it. A
        decreased end offset always counts.
        """
        fallen = {
            each.id: each for each in review.unaccepted([] if baseline is None else baseline.fallen, self._acceptances)
        }
        last: _Look | None = None

        async def look() -> _Look:
            nonlocal last
            stored = await self.read_stored(port, nodes, target)
            ids = {name: topic["id"] for name, topic in stored.facts.get(Aspect.TOPIC, {}).items()}
            before = None if baseline is None else baseline.observation
            shown = await self.observe(target._replace(baseline=before, stored_ids=ids))
            if len({*_broker_modes(state).values()}) > 1:  # Another broker, with other defaults, may be the first now.
                shown.facts.pop(Aspect.TOPIC_DEFAULT, None)
            found = review.unaccepted(_differences(baseline, stored, shown), self._acceptances)
            for each in found:
                if each.aspect == Aspect.END_OFFSET:
                    fallen.setdefault(each.id, each)
            changed = [each for each in found if each.aspect != Aspect.END_OFFSET]
            if last is not None:
                lasting = {(each.id, each.now) for each in last.changed}
                changed = [each for each in changed if (each.id, each.now) in lasting]
                shown.wrong_ids = {
                    name: place for name, place in shown.wrong_ids.items() if name in last.shown.wrong_ids
                }
            last = _Look(stored, shown, changed)
            return last

        def is_clean(result: _Look) -> bool:
            return not result.changed and not result.shown.wrong_ids

        if not is_clean(result := await look()):  # One observation can take longer than CONFIRM_S.
            result = await async_poll(look, CONFIRM_S, until=is_clean, interval_s=CONFIRM_PAUSE_S)
        return result._replace(changed=[*fallen.values(), *result.changed])


def _differences(baseline: Baseline | None, stored: Stored, shown: Observation) -> list[Difference]:
    found = differences_from_store(stored, shown)
    if baseline is None:
        return found
    altered = () if baseline.dynamic is None else altered_configs(baseline.dynamic, stored.dynamic)
    unserved = {*baseline.unserved}
    return [*differences(baseline.observation, shown, altered), *(each for each in found if each.id not in unserved)]


def _for_a_baseline(shown: Observation) -> Observation:
    facts = {aspect: each for aspect, each in shown.facts.items() if aspect not in _LEFT_TO_THE_STORE}
    return msgspec.structs.replace(shown, facts=facts, hidden_topics=[])


async def _read_stored(port: ZooKeeperPort | None, nodes: Nodes, target: Target) -> Stored:
    """Read the store of the broker that has migrated furthest. What the login may not read counts as not stored."""
    if target.kraft_brokers or port is None:
        return stored_in_log(await nodes.log.image())
    reader = NoAuthTolerantClient(port)
    stored = stored_in_zookeeper(await read_contents(reader.port, PlainPasswords(), strict=False))
    if any(path.startswith(paths.ACLS_LITERAL) for path in reader.paths):  # That also begins the prefixed ones' paths.
        return stored._replace(facts={aspect: each for aspect, each in stored.facts.items() if aspect != Aspect.ACL})
    return stored


async def _copy(log: LeadersLog) -> MetadataImage:
    """Return the metadata at the end of the copy, or that of a snapshot which has replaced those records."""
    async with log.search.connected(CONTROLLER_TIMEOUT_S) as (node, quorum):
        until_copy = quorum._replace(high_watermark=min(quorum.high_watermark, log.leaders.copy_offset + 1))
        return await read_image(node, until_copy, lambda record, offset: None)


def _broker_modes(state: ClusterState) -> dict[int, Mode]:
    return {node.node_id: node.mode for node in state.nodes if node.kind is Kind.BROKER}


def _is_kraft_in_charge(state: ClusterState) -> bool:
    holder = None if state.zookeeper is None else state.zookeeper.controller
    return state.is_final or (holder is not None and holder.is_kraft)


async def _target(port: ZooKeeperPort | None, state: ClusterState, nodes: Nodes) -> Target:
    """Choose the brokers, listeners and controllers to query for the comparison with the baseline.

    Cluster-wide queries go to the broker that has migrated furthest, so that a difference shows after the first restart
    of a stage. After the copy, topic configs are read only while all brokers are in the same mode.
    """
    modes = _broker_modes(state)
    listeners = await advertised_listeners(port, state, modes)
    control_plane, inter_broker = nodes.broker.known.get(CONTROL_PLANE_LISTENER, "").upper(), ""
    with suppress(ConfigError):
        inter_broker = nodes.broker.inter_broker_listener_name
    brokers = {}
    for broker_id in sorted(modes, key=lambda each: (-modes[each], each)):
        own = listeners.get(broker_id, {})
        names = sorted(own.keys() - {control_plane}, key=lambda name: (name != inter_broker, name))
        brokers[broker_id] = {name: own[name] for name in names}
    is_kraft = _is_kraft_in_charge(state)
    return Target(
        brokers,
        controllers=nodes.controllers if is_kraft else (),
        with_topic_configs=len(set(modes.values())) == 1 or not is_kraft,
        kraft_brokers=[broker_id for broker_id in brokers if modes[broker_id] is Mode.KRAFT],
    )


async def advertised_listeners(
    port: ZooKeeperPort | None, state: ClusterState, modes: Mapping[int, Mode]
) -> dict[int, dict[str, Listener]]:
    """Return the listeners that each broker advertises: in ZooKeeper, or in KRaft mode in the metadata log."""
    found: dict[int, dict[str, Listener]] = {}
    in_zookeeper = {} if port is None else await registered_brokers(port)
    for broker_id, broker in in_zookeeper.items():
        for name, _, address in (endpoint.partition("://") for endpoint in broker.endpoints):
            with suppress(ValueError):  # No client can use such an endpoint either.
                protocol = parse_protocol(broker.listener_security_protocol_map.get(name, name))
                found.setdefault(broker_id, {})[name] = Listener(str(HostPort.parse(address)), protocol)
    if state.status is None:
        return found
    for broker_id, registration in state.status.image.brokers.items():
        if modes.get(broker_id) is Mode.KRAFT:
            found[broker_id] = {
                each.name: Listener(str(HostPort(each.host, each.port)), SecurityProtocol(each.security_protocol))
                for each in registration.listeners
            }
    return found
