"""Keeps the migration's health checks from blocking on problems that a test's own fault rules have caused."""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from msgspec.structs import replace

from pykraft.faults.requests import RequestRule
from pykraft.faults.rule import Rule
from pykraft.faults.zookeeper import ZooKeeperRule
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.testing.controllers.controller_handle import thread_of
from pykraft.testing.migration.nodes import NodeGroup
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.orchestrator.decisions.following_gates import lag_problems
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.progress.links import Link
from pykraft.toolkit.migration.progress.status import has_claimed_zookeeper

_QUORUM_APIS: Final = (ApiKey.API_VERSIONS, ApiKey.DESCRIBE_QUORUM, ApiKey.FETCH, ApiKey.FETCH_SNAPSHOT, ApiKey.VOTE)
"""The APIs needed to elect a quorum leader and to read the metadata log from it."""


class InjectedFaults:
    """The faults that a test has injected into pykraft's controllers. Empty if the controllers are Apache Kafka's."""

    def __init__(self, controllers: NodeGroup) -> None:
        self._handle = controllers.handle if isinstance(controllers, ThreadControllers) else None
        self._controllers = [] if self._handle is None else list(self._handle.controllers.values())
        self._ever_fired = controllers.rules_ever_fired if isinstance(controllers, ThreadControllers) else set()

    def fired_rules(self) -> list[Rule[Any]]:
        """Return the rules that have fired and are not removed."""
        handles = [] if self._handle is None else [self._handle, *self._controllers]
        return list(dict.fromkeys(rule for handle in handles for rule in handle.rules if rule.applied))

    def may_hide_log(self) -> bool:
        """Return whether a fault rule may prevent reading the metadata log from running controllers."""
        return any(isinstance(rule, RequestRule) and rule.match.api in _QUORUM_APIS for rule in self._lasting_rules())

    def excuse_status(self, state: ClusterState) -> ClusterState:
        """Return a copy of `state` in which two conditions that tests cause on purpose do not block the migration.

        One is a voter without the migration settings. The other is dual write stalled by a fault rule or by
        `migration.hold`. Nor does a doubt whether the brokers follow, since a proof would change the test's cluster.
        """
        if state.status is None:
            return state
        stands_still = state.status.stands_still and not self._blocks_zookeeper()
        is_stuck = state.status.is_claim_stuck and not self._blocks_zookeeper()
        status = replace(state.status, allows_unready_voters=True, stands_still=stands_still, is_claim_stuck=is_stuck)
        return replace(state, status=status, needs_proof=False)

    def excuse_lags(self, state: ClusterState, *, forward: bool) -> ClusterState:
        """Return `state`, adjusted so that the migration does not wait for brokers that lag because of a fault rule.

        A broker first gets the usual time to catch up, since the fault may be over. In a rollback (`forward` is false),
        its lag is marked as confirmed instead of being removed, because it shows which messages would be lost.
        """
        if state.status is None or (forward and not any(lag_problems(state))):
            return state
        if forward and not has_claimed_zookeeper(state.status) and self._blocks_zookeeper():
            return replace(state, accepts=lambda id_: id_.startswith(Code.NOT_FOLLOWING) or state.accepts(id_))
        lags = dict(state.following.lags)
        disturbed = self._disturbed_links() if state.following.cut_off else set()
        for broker_id in state.following.cut_off:
            if (broker_id, lags[broker_id].symptom.link) not in disturbed:
                continue
            if forward:
                del lags[broker_id]
            else:
                lags[broker_id] = lags[broker_id]._replace(is_beyond_doubt=True)
        return replace(state, following=replace(state.following, lags=lags))

    def _lasting_rules(self) -> Iterator[Rule[Any]]:
        return (rule for rule in self.fired_rules() if rule.held or rule.applied != rule.frequency.times)

    def _blocks_zookeeper(self) -> bool:
        is_paused = any(thread_of(controller).hold.before for controller in self._controllers)
        return is_paused or any(isinstance(rule, ZooKeeperRule) for rule in self._lasting_rules())

    def _disturbed_links(self) -> set[tuple[int | None, Link]]:
        """Return the broker id and the direction of each request that a fault rule has fired on.

        Rules that have since been removed count too.
        """
        rules = self._ever_fired.union(self.fired_rules())  # A test may have replaced `rules.on_change`.
        of_rules = (rule.requests for rule in rules if isinstance(rule, RequestRule))
        return {(request.broker, _link(request)) for request in chain(*of_rules)}


def _link(request: Request) -> Link:
    return Link.BROKER_TO_CONTROLLER if request.sent.is_incoming else Link.CONTROLLER_TO_BROKER
