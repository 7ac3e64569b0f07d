"""Rewrites the orchestrator's explanations of a blocked migration so that they suit a test's author. Does no IO.

The original messages address an operator, who has a plan file, shell commands and firewalls.
"""

from typing import Final

from msgspec.structs import replace

from pykraft.toolkit.migration.orchestrator.decisions.steps import Step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Reason, Wait

_START_CONTROLLERS: Final = "call controllers.start(), or remove the rules that keep the quorum from responding"
_START_NODE: Final = "start it with broker(id).start() or controllers.start()"

_TEXTS: Final = {
    Wait.NOT_RUNNING: "{node} is not running{error}",
    Wait.OLD_MODE: "{node} still runs in {mode} mode",
    Wait.NOT_STOPPED: "{node} still runs",
    Wait.NOT_IN_PLAN: "broker {brokers} is registered, but was not started by this migration",
    Wait.UNSEEN_CONTROLLER: "{sign}, although this migration has stopped its controllers",
    Wait.LOG_UNREADABLE: "the quorum does not serve its log, and a rollback may lose data: {error}",
}
"""Maps a reason why the migration waits to the message that tests show instead of the message for operators."""

_REMEDIES: Final = {
    Wait.NOT_RUNNING: _START_NODE,
    Wait.NO_MAJORITY: _START_CONTROLLERS,
    Wait.NO_LEADER: _START_CONTROLLERS,
    Wait.LOG_UNREADABLE: f"if the controllers still have their disks, {_START_CONTROLLERS}",
    Wait.DIED: "its log says why",
    Wait.NOT_IN_PLAN: "stop it, and add brokers with add_broker()",
    Wait.UNDER_REPLICATED: "start the brokers of their replicas, or remove the rules that keep them out of sync",
    Wait.NOT_FOLLOWING: "controller.restart() sends all metadata again",
    Wait.DUAL_WRITE_STOPPED: "controller.restart() lets dual write begin again",
    Wait.UNREPLICATED: "if unclean.leader.election.enable is on for these topics, turn it off",
    Wait.ZOOKEEPER_LACKS: (
        "let a controller run without holds and rules until zk_diff() is empty. To keep a value that the test has"
        " written to ZooKeeper, repeat that change through the Admin API{repairs}. For what is left, restart the active"
        " controller, whose successor writes the log's values{if_older}"
    ),
    Wait.FINALIZING: 'complete it with advance("finalized")',
    Wait.FORMATTED_FOR_KRAFT: Wait.FORMATTED_FOR_KRAFT.value.remedy,
    Wait.JOINING_ISR: "give the call a longer timeout",
    Wait.STUCK_ISR: "a leader does not repeat a rejected AlterPartition: restart broker {leaders}",
}
"""Maps a reason why the migration waits to advice for a test's author. Unlisted reasons get no advice."""


def step_for_test(step: Step) -> Step:
    """Return a copy of a migration step whose messages address a test's author instead of an operator.

    Advice about network links is removed.
    """
    advice = (reason for reason in step.advice if reason.kind is not Wait.LINK)
    return replace(step, reasons=tuple(map(reason_for_test, step.reasons)), advice=tuple(map(reason_for_test, advice)))


def reason_for_test(reason: Reason) -> Reason:
    """Rephrase the message and the advice of a `Reason` (why the migration waits) for the author of a test."""
    kind = reason.kind
    values = {
        name: reason_for_test(value) if isinstance(value, Reason) else value for name, value in reason.values.items()
    }
    text = _TEXTS.get(kind, kind.value.text)
    return kind.worded(text, _REMEDIES.get(kind, ""), 'pass accept=["{}"]', reason.id, values)
