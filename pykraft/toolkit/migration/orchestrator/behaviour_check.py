"""Decides when a migration records the cluster's behaviour, and when it compares the cluster with that baseline."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

import msgspec

from pykraft.client.quorum import NodeRequestError
from pykraft.client.zk_reader import topic_names
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.formats import FormatVersionError
from pykraft.common.polling import async_poll
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol, parse_protocol
from pykraft.toolkit.migration.behaviour import review
from pykraft.toolkit.migration.behaviour.baseline import Baseline, delete_baseline, read_baseline, write_baseline
from pykraft.toolkit.migration.behaviour.comparison import (
    Difference,
    differences,
    latest_offsets,
    recreated_topics,
    set_before,
)
from pykraft.toolkit.migration.behaviour.listener import Listener
from pykraft.toolkit.migration.behaviour.observation import Aspect, Observation
from pykraft.toolkit.migration.behaviour.observer import Logins, Target, observe
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity
from pykraft.toolkit.migration.orchestrator.coordination.tightening import acls_of_state
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.zk_survey import registered_brokers
from pykraft.toolkit.migration.settings.setting_readers import CONTROL_PLANE_LISTENER
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import DataResult, ZooKeeperPort

CONFIRM_S: Final = 10.0
"""How long a difference must persist to be reported, since a restarted broker may briefly lack metadata."""
CONFIRM_PAUSE_S: Final = 2.0
UNREACHABLE_ID: Final = f"{Code.NOT_COMPARED}:unreachable"
type ReadTopicIds = Callable[[ZooKeeperPort], Awaitable[dict[str, str]]]


class Occasion(Enum):
    DRY_RUN = auto()
    """A dry run, which stores no baseline."""
    CHANGE = auto()
    """A node is about to restart on the way to KRaft."""
    REACHED = auto()
    ROLLED_BACK = auto()
    """A rollback has finished, so differences are only warnings."""


class Nodes(NamedTuple):
    """How to reach the cluster: one broker's config, for the listener names, and the controllers' addresses."""

    broker: KafkaConfig
    controllers: Sequence[str]


class BehaviourCheck:
    """Records the cluster's behaviour and compares it at later steps.

    `observe` and `read_topic_ids` may be replaced for simulated brokers.
    """

    def __init__(self, logins: Logins, acceptances: Acceptances) -> None:
        self.observe: Callable[[Target], Awaitable[Observation]] = partial(observe, logins)
        self.read_topic_ids: ReadTopicIds = _topic_ids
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
        if is_restarting or (is_finalizing and occasion is not Occasion.REACHED):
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
        target = await _target(port, state, nodes, self.read_topic_ids)
        if can_stop and not (is_begun and has_baseline):
            now = await self.observe(target)
            baseline = Baseline(observation=now, recorded_s=real_time.time(), is_late=is_begun)
            findings = review.policy_findings(now)
        else:
            assert baseline is not None
            now, changed = await self._compare(baseline, target._replace(baseline=baseline.observation))
            recreated = recreated_topics(baseline.observation, now)
            findings = review.difference_findings(changed, baseline, can_stop=can_stop, recreated=recreated)
            offsets = latest_offsets(baseline.observation, now)
            baseline = msgspec.structs.replace(
                baseline,
                observation=msgspec.structs.replace(baseline.observation, end_offsets=offsets),
                fallen=[each for each in changed if each.aspect == Aspect.END_OFFSET],
            )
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

    async def _compare(self, baseline: Baseline, target: Target) -> tuple[Observation, list[Difference]]:
        """Observe the cluster, and return the observation with its unaccepted differences from the baseline.

        A difference counts only if it persists, except that a decreased end offset always counts.
        """
        fallen = {each.id: each for each in review.unaccepted(baseline.fallen, self._acceptances)}

        async def compare() -> tuple[Observation, list[Difference]]:
            now = await self.observe(target)
            found = differences(baseline.observation, now)
            others = []
            for difference in review.unaccepted(found, self._acceptances):
                if difference.aspect == Aspect.END_OFFSET:
                    fallen.setdefault(difference.id, difference)
                else:
                    others.append(difference)
            return now, others

        now, others = await compare()
        if others:  # A broker's time to catch up begins now, since one observation can take longer than CONFIRM_S.
            now, others = await async_poll(
                compare, CONFIRM_S, until=lambda last: not last[1], interval_s=CONFIRM_PAUSE_S
            )
        return now, [*fallen.values(), *others]


def _broker_modes(state: ClusterState) -> dict[int, Mode]:
    return {node.node_id: node.mode for node in state.nodes if node.kind is Kind.BROKER}


def _is_kraft_in_charge(state: ClusterState) -> bool:
    holder = None if state.zookeeper is None else state.zookeeper.controller
    return state.is_final or (holder is not None and holder.is_kraft)


async def _target(
    port: ZooKeeperPort | None, state: ClusterState, nodes: Nodes, read_topic_ids: ReadTopicIds
) -> Target:
    """Choose the brokers, listeners and controllers to query for the comparison with the baseline.

    Cluster-wide queries go to the broker that has migrated furthest, so that a difference shows after the first restart
    of a stage. Topic configs are read only while all brokers are in the same mode.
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
        zookeeper_ids={} if is_kraft or port is None else await read_topic_ids(port),
        with_topic_configs=len(set(modes.values())) == 1,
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


async def _topic_ids(port: ZooKeeperPort) -> dict[str, str]:
    """Return the id of each topic in ZooKeeper that is not marked for deletion, or "" for a topic without an id."""
    existing, deleted = await topic_names(port)
    names, ids = sorted(set(existing) - set(deleted)), {}
    for name, result in zip(names, await get_data_many(port, [paths.topic(name) for name in names]), strict=True):
        if isinstance(result, DataResult):
            with suppress(znodes.ZnodeError):  # The preflight reports such a znode.
                ids[name] = znodes.decode_topic_assignment(name, result.data).topic_id or ""
    return ids
