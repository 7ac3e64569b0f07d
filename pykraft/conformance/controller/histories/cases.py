"""The cases of C-GEN. The first one that runs plays all histories, and each reports the findings of its own rule."""

from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from pykraft.conformance.case import FailedError, Group, Level, Option, SkippedError, decisive, defect, omit
from pykraft.conformance.controller.histories.findings import FAILOVER, Finding, Outcome
from pykraft.conformance.controller.histories.invariants import INVARIANTS
from pykraft.conformance.controller.histories.operations import OPERATIONS, Aspect, Operation
from pykraft.conformance.controller.histories.run import run_histories
from pykraft.conformance.controller.histories.situations import SITUATIONS
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.report import INCONCLUSIVE
from pykraft.conformance.waits import waiting_for
from pykraft.protocol.api import ApiKey, api_name

GROUP: Final = Group[Controller]("C-GEN", "generated histories")
NOT_REACHED: Final = "not reached by the generated histories"
_BASIC_APIS: Final = ("BrokerRegistration", "BrokerHeartbeat", "Fetch v13+")
_outcomes: Final = WeakKeyDictionary[Controller, Outcome | BaseException]()


async def _outcome(controller: Controller) -> Outcome:
    """Run the histories once for each target."""
    if controller not in _outcomes:
        try:
            with waiting_for("the end of the generated histories"):
                _outcomes[controller] = await run_histories(controller)
            controller.traffic.clear()  # It has only the fetches of the log. A failure brings its history's requests.
        except Exception as error:
            _outcomes[controller] = decisive(error)
    if isinstance(outcome := _outcomes[controller], BaseException):
        raise outcome
    return outcome


async def _report(case_id: str, api: int, controller: Controller) -> None:
    """Give a case its verdict from the shared outcome. Raises FailedError, SkippedError."""
    outcome = await _outcome(controller)
    if finding := outcome.confirmed.get(case_id):
        controller.traffic.include(finding.traffic)
        raise finding.failure
    if case_id == FAILOVER and outcome.failover_error is not None:
        raise outcome.failover_error
    if isinstance(outcome.interruption, FailedError):
        outcome.interruption.step = "running the generated histories"
        raise outcome.interruption
    if finding := outcome.unconfirmed.get(case_id):
        _report_unconfirmed(finding, outcome)
    obstacle = outcome.refusals.get(api) or outcome.interruption
    if not outcome.passed_steps[case_id]:
        raise SkippedError(f"{NOT_REACHED}: {obstacle}" if obstacle else NOT_REACHED)
    if obstacle:
        omit("some steps", SkippedError(str(obstacle)))
    for each in SITUATIONS:
        if each.case_id == case_id and each not in outcome.situations and each.is_possible(controller.log.image):
            omit(each.name, SkippedError("not reached"))


def _report_unconfirmed(finding: Finding, outcome: Outcome) -> None:
    """Note a failure that a timer can explain, if other steps have passed. Otherwise raises SkippedError.

    A warning would not do, because --strict would turn another client's change into a failure.
    """
    error = outcome.repetition_error
    if error or not finding.is_doubtful or not outcome.passed_steps[finding.case_id]:
        place = f'step {finding.step_number} of the history "{finding.history}"'
        sequel = f"a repetition ended early ({error})" if error else "no repetition confirmed it"
        raise SkippedError(f"{INCONCLUSIVE}: {place} failed, but {sequel}: {finding.failure}")
    omit("counting a failure that did not recur", finding.failure)


def _add(case_id: str, level: Level, title: str, *apis: ApiKey, **fields: Any) -> None:
    """Add a case. It needs `apis` besides the basic ones, and is about the first of them."""
    needed = ", ".join(dict.fromkeys([*_BASIC_APIS, *map(api_name, apis)]))
    GROUP.case(case_id, level, title, apis=needed, mutant=defect(case_id), **fields)(partial(_report, case_id, apis[0]))


def _title_and_rule(operation: Operation, aspect: Aspect) -> tuple[str, str]:
    name = operation.name
    rejection = f" It must reject {operation.rejected}, with any error code." if operation.rejected else ""
    titles = {
        Aspect.DECISION: f"{name} is accepted if it is valid" + (", and otherwise rejected" if rejection else ""),
        Aspect.EFFECT: f"the metadata log agrees with the response to {name}",
        Aspect.RESTRAINT: f"{name} changes nothing else",
        Aspect.LIKE_KAFKA: f"{name} has the same result as in Kafka",
    }
    rules = {
        Aspect.DECISION: f"Whatever came before, a controller must respond to {name} without losing its leadership,"
        f" and accept each valid part.{rejection}",
        Aspect.EFFECT: f"After a controller has accepted {name}, {operation.effect}.",
        Aspect.RESTRAINT: f"For {name}, a controller must change only the metadata that the accepted parts concern."
        " A part that is rejected or only validated must leave nothing behind.",
        Aspect.LIKE_KAFKA: f"For {name}, the error codes and the next state of the metadata are those that Kafka's"
        " controller produces from the same state.",
    }
    return titles[aspect], rules[aspect]


def _add_cases() -> None:
    """Add a case for each invariant, for the failover, and for each aspect of each kind of step."""
    for each in INVARIANTS:
        _add(each.id, Level.MUST, each.title, ApiKey.CREATE_TOPICS, rule=each.rule, source=each.source)
    _add(
        FAILOVER,
        Level.MUST,
        "a failover in the middle of the histories changes none of their resources",
        ApiKey.VOTE,
        ApiKey.DESCRIBE_QUORUM,
        rule="A newly elected controller must keep every registration, topic, config, ACL, quota and credential. All"
        " other rules of this group apply to it as they did to its predecessor.",
        source="QuorumController.claim",
        needs=Option.DISRUPTIVE,
    )
    for operation in OPERATIONS:
        for aspect in operation.aspects:
            title, rule = _title_and_rule(operation, aspect)
            level = Level.KAFKA if aspect is Aspect.LIKE_KAFKA else Level.MUST
            _add(operation.case_id(aspect), level, title, operation.api, rule=rule, source=operation.source)


_add_cases()
FAILOVER_CASE: Final = next(case for case in GROUP if case.id == FAILOVER)
