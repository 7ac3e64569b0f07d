"""How cases are chosen, run and given a verdict."""

import re
import time

import pytest
import trio
import trio.testing

from pykraft.conformance import runner
from pykraft.conformance.case import FailedError, Group, Level, MissingApiError, Option
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.runner import NO_CONNECTION, STALL_S, Selection, SelectionError, run
from pykraft.core.controller.releases import Release
from tests.conformance.blame import Changes
from tests.conformance.made_up import GROUP, MUTANT, Nothing

LIKE_KAFKA = Release(3, 9)


async def verdicts(selection: Selection, known: KnownFailures | None = None) -> dict[str, Verdict]:
    return {each.id[-2:]: each.verdict for each in await run([GROUP], Nothing(), selection, known)}


async def test_a_verdict_depends_on_the_cases_level_and_the_options() -> None:
    passed, failed, skipped = Verdict.PASS, Verdict.FAIL, Verdict.SKIP
    usual = {"01": passed, "02": failed, "03": Verdict.WARN, "04": skipped, "05": skipped, "06": skipped, "07": skipped}
    assert await verdicts(Selection()) == usual
    more = Selection(strict=True, release=LIKE_KAFKA, allowed=[Option.DISRUPTIVE])
    assert await verdicts(more) == usual | {"03": failed, "04": passed, "07": passed}


async def test_skipped_cases_say_why() -> None:
    reasons = [each.reason for each in await run([GROUP], Nothing(), Selection()) if each.verdict is Verdict.SKIP]
    assert reasons == ["--like-kafka", "not here", "since 4.0", "--disruptive"]


@pytest.mark.parametrize(
    ("selection", "chosen"),
    [
        (Selection(run=["C-MUP-02", "c-mup-01"]), ["01", "02"]),
        (Selection(run=["C-MUP"], skip=["*-0[2-9]"]), ["01"]),
        (Selection(skip=["C-MUP-0[1-6]"]), ["07"]),
    ],
)
async def test_cases_can_be_selected_and_skipped_by_id_group_or_glob_pattern(
    selection: Selection, chosen: list[str]
) -> None:
    selection.require([GROUP])
    assert list(await verdicts(selection)) == chosen


@pytest.mark.parametrize(
    ("selection", "message"),
    [
        (Selection(run=["C-MUP-11"]), "there is no case C-MUP-11: `pykraft conformance list`"),
        (Selection(run=["C-MUP-1"]), "did you mean C-MUP-01?"),
        (Selection(run=["c_mpu_002"]), "did you mean C-MUP-02?"),
        (Selection(run=["C-MPU"]), "did you mean C-MUP?"),
        (Selection(skip=["X-*"]), "there is no case X-*"),
        (Selection(skip=["C-MUP"]), "--skip leaves no case"),
    ],
)
def test_an_unknown_case_id_is_an_error_with_a_suggestion(selection: Selection, message: str) -> None:
    with pytest.raises(SelectionError, match=re.escape(message)):
        selection.require([GROUP])


def test_a_selection_of_cases_can_be_converted_back_to_command_line_arguments() -> None:
    selection = Selection(["C-MUP"], ["C-MUP-01"], LIKE_KAFKA, strict=True, allowed=[Option.HOSTILE])
    words = ["--case", "C-MUP", "--skip", "C-MUP-01", "--release", "3.9", "--strict", "--hostile"]
    assert list(selection.arguments()) == words


async def run_cases(*failures: Exception | None, stall_s: float = 0.0) -> list[Result]:
    """Run one case for each of `failures`, which raises that exception or passes for None.

    With `stall_s`, the first attempt blocks for that long and fails.
    """
    group = Group[Nothing]("C-TMP", "of a test")
    for number, failure in enumerate(failures):

        @group.case(f"C-TMP-{number}", Level.MUST, "it works", source="", mutant=MUTANT)
        async def check(target: Nothing, failure: Exception | None = failure) -> None:
            target.tested.append("")
            if stall_s and len(target.tested) == 1:
                time.sleep(stall_s)  # noqa: ASYNC251 - as a busy machine does
                raise FailedError("a response", "nothing")
            if failure is not None:
                raise failure

    return await run([group], Nothing(), Selection())


@pytest.mark.integration
@pytest.mark.real_time
async def test_a_case_that_fails_during_a_machine_stall_is_retried() -> None:
    assert [each.verdict for each in await run_cases(None, stall_s=2 * STALL_S)] == [Verdict.PASS]


async def test_a_case_that_fails_during_a_leader_change_is_retried() -> None:
    target = Nothing()
    group = Group[Nothing]("C-TMP", "of a test")

    @group.case("C-TMP-01", Level.MUST, "it works", source="", mutant=MUTANT)
    async def elects(target: Nothing) -> None:
        target.tested.append("")
        if len(target.tested) == 1:
            target.leader_epoch += 1
            raise FailedError("a response", "NOT_CONTROLLER")

    (result,) = await run([group], target, Selection())
    assert (result.verdict, len(target.tested)) == (Verdict.PASS, 2)


async def test_a_failed_case_is_retried_if_it_ran_longer_than_the_broker_session_timeout(
    autojump_clock: trio.testing.MockClock,
) -> None:
    group = Group[Nothing]("C-TMP", "of a test")

    @group.case("C-TMP-01", Level.MUST, "it works", source="", mutant=MUTANT)
    async def creates(target: Nothing) -> None:
        target.tested.append("")
        if len(target.tested) == 1:
            await trio.sleep(target.session_s + 1)
            raise FailedError("a topic", "INVALID_REPLICA_ASSIGNMENT")

    target = Nothing()
    (result,) = await run([group], target, Selection())
    assert (result.verdict, len(target.tested)) == (Verdict.PASS, 2)


async def test_an_unexpected_exception_in_a_case_gives_the_verdict_error_and_not_fail() -> None:
    (result,) = await run_cases(ZeroDivisionError("oh"))
    assert result.verdict is Verdict.ERROR
    assert "ZeroDivisionError: oh" in str(result.reason)


@pytest.mark.parametrize(
    ("errors", "verdict"),
    [
        ([MissingApiError("Vote"), MissingApiError("Vote")], Verdict.SKIP),
        ([MissingApiError("Vote"), FailedError("this", "that")], Verdict.FAIL),
        ([FailedError("this", "that"), KeyError()], Verdict.ERROR),
    ],
)
async def test_a_case_that_raises_an_exception_group_gets_the_verdict_of_the_most_severe_error(errors, verdict):
    (result,) = await run_cases(ExceptionGroup("outer", [ExceptionGroup("inner", errors)]))
    assert result.verdict is verdict


async def test_recorded_traffic_is_truncated_only_for_passed_cases(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner, "PASSED_BYTES_MAX", 4)
    passed, failed = await run_cases(None, FailedError("this", "that"))
    assert (len(passed.wire), len(failed.wire)) == (0, 2)


async def test_remaining_cases_are_skipped_once_the_target_is_unreachable() -> None:
    results = await run_cases(None, ConnectionRefusedError("refused"), None)
    assert [each.verdict for each in results] == [Verdict.PASS, Verdict.FAIL, Verdict.SKIP]
    assert results[2].reason == NO_CONNECTION


async def test_an_unreachable_target_is_reported_with_the_current_and_the_previous_case() -> None:
    results = await run_cases(None, None, ConnectionRefusedError("refused"), None)
    assert results[2].cause == results[3].cause
    assert re.findall(r"C-TMP-\d", results[2].cause) == ["C-TMP-2", "C-TMP-1"]


async def test_a_failure_is_flagged_as_unrelated_if_the_injected_defect_did_not_trigger_during_the_case() -> None:
    target = Nothing()
    changes = Changes(lambda: "01" in target.tested)  # It changes something in the first case.
    results = await run([GROUP], target, Selection(strict=True), watcher=changes)
    assert [each.partition(":")[0] for each in changes.wrongly_blamed(results)] == ["C-MUP-02", "C-MUP-03"]
    changes = Changes(lambda: len(target.tested))
    results = await run([GROUP], target, Selection(strict=True), watcher=changes)
    assert changes.wrongly_blamed(results) == []


async def test_an_unreachable_target_fails_a_case_even_if_it_is_a_known_failure() -> None:
    async def refused(_):
        raise ConnectionRefusedError("refused")

    group = Group("C-END", "losses")
    group.case("C-END-01", Level.MUST, "", source="", mutant=MUTANT)(refused)
    (result,) = await run([group], Nothing(), Selection(), KnownFailures({"C-END-01": "a wrong error code"}))
    assert result.verdict is Verdict.FAIL
