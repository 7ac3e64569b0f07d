"""Runs all histories, and repeats those with an unproven failure to see whether it recurs.

The histories run one at a time. One that waits for a session to expire, or for the failover, lets the next one run, so
that they share the wait. A repetition has new brokers and names. If a failure recurs there, it was not caused by a
timer, another client or a slow machine.

Each history first steers its brokers into a rare state, and then takes random steps. With --disruptive, each repetition
has its own failover. The last repetition pauses for the quiet period before a step with a doubtful failure, so that a
quick timer acts first.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.conformance.case import FailedError, SkippedError, concurrently
from pykraft.conformance.controller.histories.clean_up import clean_up, remove_settings
from pykraft.conformance.controller.histories.findings import FAILOVER, REPETITIONS, Certainty, Finding, Outcome
from pykraft.conformance.controller.histories.generator.brokers import revive_all
from pykraft.conformance.controller.histories.generator.history import BROKERS, Resources
from pykraft.conformance.controller.histories.generator.openings import OPENINGS
from pykraft.conformance.controller.histories.generator.steps import wander
from pykraft.conformance.controller.histories.receiver import JudgingReceiver, Shared
from pykraft.conformance.controller.histories.state import State
from pykraft.conformance.controller.histories.step import Check, has, same_fields
from pykraft.conformance.controller.sessions import session_s
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.controller.timeouts import force_election

RANDOM_STEPS: Final = 20
"""The random steps of each history before the time of the failover, and again after it."""
RUN_S_MAX: Final = 480.0
"""The time after which the histories end. The first run of all histories may take half of it."""
ID_BLOCK: Final = 10_000
"""The broker ids of a history follow a multiple of this number, so that they end in 1 to 5 in every run."""
CLEAN_UP_TIMEOUTS: Final = 4
_DURABLE_FIELDS: Final = {"broker": ("epoch", "incarnation_id", "rack"), "partition": ()}
"""The fields that no timer changes, for the kinds of subjects that timers do change."""


def kept_across_failover(before: State, after: State) -> Iterator[Check]:
    """Check that a failover has changed nothing except what timers may change."""
    for subject in before.differences(after):
        old, new = before.facts.get(subject), after.facts.get(subject)
        if old is not None and subject.kind in _DURABLE_FIELDS:
            yield from has(subject, new, **{name: getattr(old, name) for name in _DURABLE_FIELDS[subject.kind]})
        else:
            yield from same_fields(subject, old, new)


class _Round:
    """One run of some histories, with one failover if the settings allow it."""

    def __init__(self, shared: Shared, names: Sequence[str], *, fails_over: bool) -> None:
        self._shared = shared
        self._fails_over = fails_over
        self._is_ready = {name: trio.Event() for name in names}
        self._has_failed_over = trio.Event()
        self._receivers: list[JudgingReceiver] = []
        self._waiting: list[JudgingReceiver] = []

    async def run(self, time_s: float) -> list[Finding]:
        """Play the histories for at most `time_s` seconds, and return their findings."""
        with trio.move_on_after(time_s) as limit:
            async with trio.open_nursery() as nursery:
                for name in self._is_ready:
                    await nursery.start(self._take_turns, name)
                if self._fails_over:
                    await self._fail_over()
        if limit.cancelled_caught:
            self._shared.outcome.interruption = SkippedError(f"the histories took more than {time_s:g} s")
        return [finding for each in self._receivers for finding in each.findings]

    async def _take_turns(self, name: str, task_status: trio.TaskStatus[None]) -> None:
        """Run a history when its turn comes. An error ends it, and keeps the later histories from starting."""
        shared = self._shared
        await shared.turn.acquire()
        task_status.started()
        try:
            if shared.outcome.interruption is None:
                await self._run_history(name)
        except (FailedError, SkippedError) as error:
            shared.outcome.interruption = error
        except NodeRequestError as error:
            shared.outcome.interruption = FailedError("an active controller", str(error), "quorum")
        finally:
            self._is_ready[name].set()
            if shared.turn.statistics().owner is trio.lowlevel.current_task():
                shared.turn.release()

    async def _run_history(self, name: str) -> None:
        """Give a history its own client, broker ids and names, play it, and clean up even after a cancellation."""
        controller = self._shared.controller
        seed = controller.random.getrandbits(64)
        settings = replace(controller.settings, seed=seed, cluster_id=self._shared.cluster_id)
        await controller.follow_election()
        client = await controller.across_elections(partial(Controller.find, settings))
        async with client.case():
            brokers = [await client.broker() for _ in range(BROKERS)]
            unknown_id = brokers[0].id // ID_BLOCK * ID_BLOCK
            for number, broker in enumerate(brokers, 1):
                broker.id = unknown_id + number
            own = Resources(client.prefix, client.broker_ids, unknown_id)
            receiver = JudgingReceiver(self._shared, client, own, name)
            self._receivers.append(receiver)
            try:
                await self._play(receiver)
            finally:
                for broker in brokers:
                    registration = receiver.image.brokers.get(broker.id)
                    broker.epoch = 0 if registration is None else registration.epoch
                deadline = trio.current_time() + CLEAN_UP_TIMEOUTS * client.settings.timeout_s
                with trio.CancelScope(shield=True, deadline=deadline):
                    await clean_up(client, own, receiver.sent_apis)

    async def _play(self, receiver: JudgingReceiver) -> None:
        """Start the history's brokers, play its opening and its random steps, and remove its settings."""
        history = receiver.history
        await receiver.catch_up()
        await revive_all(history)
        if not history.brokers():
            return
        await OPENINGS[receiver.name](history)
        await wander(history, RANDOM_STEPS)
        if self._fails_over:
            await self._await_failover(receiver)
        await wander(history, RANDOM_STEPS)
        await remove_settings(history, receiver.sent_apis)

    async def _await_failover(self, receiver: JudgingReceiver) -> None:
        """Pause a history until the shared failover is over, and check that its resources have survived."""
        async with receiver.paused():
            before = receiver.state
            self._waiting.append(receiver)
            self._is_ready[receiver.name].set()
            await self._has_failed_over.wait()
        if self._shared.outcome.failover_error is not None or receiver.has_unsettled_request:
            return
        if failed := [each for each in kept_across_failover(before, receiver.state) if not each.holds]:
            receiver.note(FAILOVER, failed, before, "the quorum has elected a leader", Certainty.PROVEN)
        else:
            self._shared.outcome.passed_steps[FAILOVER] += 1

    async def _fail_over(self) -> None:
        """Depose the leader once every history has paused or ended, and then let them go on."""
        for is_ready in self._is_ready.values():
            await is_ready.wait()
        shared = self._shared
        try:
            if self._waiting:
                await shared.controller.follow_election()
                await force_election(shared.controller)
                shared.shutdowns.forget(shared.controller.log.image.brokers)
                await concurrently(*(each.client.follow_leader for each in self._waiting))
        except (FailedError, SkippedError) as error:
            shared.outcome.failover_error = error
        self._has_failed_over.set()


def _histories_to_repeat(suspected: Sequence[Finding], *, is_first_attempt: bool) -> list[str]:
    """Return the names of the histories that can confirm the findings.

    One history is usually enough for a case with a probable finding, so the first attempt leaves out its others.
    """
    chosen: dict[str, str] = {}
    for finding in suspected:
        if is_first_attempt and not finding.is_doubtful:
            chosen.setdefault(finding.case_id, finding.history)
    names = {chosen.get(each.case_id, each.history) for each in suspected}
    return [name for name in OPENINGS if name in names]


async def run_histories(controller: Controller) -> Outcome:
    """Run every history against a controller. Raises FailedError, SkippedError, OSError if none can begin."""
    await controller.follow_election()
    cluster_id = await controller.cluster_id()
    shared = Shared(controller, cluster_id, await controller.across_elections(partial(session_s, controller)))
    await shared.read_log()
    outcome, fails_over = shared.outcome, controller.settings.histories_fail_over
    suspected = outcome.confirm(await _Round(shared, list(OPENINGS), fails_over=fails_over).run(RUN_S_MAX / 2))
    interruption, refusals = outcome.interruption, dict(outcome.refusals)
    repeated: list[Finding] = []
    for attempt in range(REPETITIONS):
        names = _histories_to_repeat(suspected, is_first_attempt=attempt == 0)
        if attempt == REPETITIONS - 1:
            # A quick timer follows an earlier request so closely that it can hit the same step every time.
            shared.delayed_steps = {(each.history, each.step_number) for each in suspected if each.is_doubtful}
        outcome.interruption = None
        shared.resume_suspected_apis()
        findings = await _Round(shared, names, fails_over=fails_over).run(RUN_S_MAX / 2 / REPETITIONS)
        repeated += outcome.confirm(findings)  # A race may strike for the first time in a repetition.
        suspected = outcome.confirm(suspected, repeated)
        outcome.repetition_error = outcome.repetition_error or outcome.interruption
    outcome.interruption = interruption or outcome.repetition_error
    try:
        await controller.follow_election()  # One during the last clean-up would otherwise fail the next group.
    except FailedError as error:
        outcome.interruption = error
    outcome.refusals |= refusals
    probable = [each for each in (*suspected, *repeated) if not each.is_doubtful]
    for finding in (*probable, *suspected):
        if finding.case_id not in outcome.confirmed:
            outcome.unconfirmed.setdefault(finding.case_id, finding)
    return outcome
