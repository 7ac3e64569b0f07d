"""Sends the requests of one history to the controller under test, and has each step judged.

A correct controller can leave a request without a definite result: the connection may close, the leader may change, or
a valid request may get NOT_CONTROLLER or REQUEST_TIMED_OUT. The history then goes on, whether or not the request took
effect, and the case fails only if that recurs at the same step of every repetition. The two errors are always allowed
while the controller waits for its migration, and for a slow heartbeat. A request that gets no response within the
timeout never fails its case.
"""

import math
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, Final

import trio

from pykraft.broker.controller_client.identity import CAUGHT_UP_OFFSET
from pykraft.conformance.case import FailedError
from pykraft.conformance.controller import renewals
from pykraft.conformance.controller.histories.background import fenced_brokers
from pykraft.conformance.controller.histories.blame import Blame, depends_on_timers
from pykraft.conformance.controller.histories.contracts import entries_of
from pykraft.conformance.controller.histories.contracts.entry import Entry, scope_of
from pykraft.conformance.controller.histories.findings import Certainty, Finding, Outcome, failure_of
from pykraft.conformance.controller.histories.generator.brokers import report_offsets
from pykraft.conformance.controller.histories.generator.configs import UNCLEAN
from pykraft.conformance.controller.histories.generator.history import History, Resources
from pykraft.conformance.controller.histories.judge import judge
from pykraft.conformance.controller.histories.operations import Aspect, operation_of
from pykraft.conformance.controller.histories.prediction import Prediction, Rejection
from pykraft.conformance.controller.histories.shutdowns import Shutdowns
from pykraft.conformance.controller.histories.situations import SITUATIONS
from pykraft.conformance.controller.histories.state import State, Subject, own_image
from pykraft.conformance.controller.histories.step import Check, Step
from pykraft.conformance.controller.sessions import AWAITED_SESSION_S_MAX, SLACK
from pykraft.conformance.controller.silence import UNANSWERED_MAX
from pykraft.conformance.controller.suspects import with_records
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.rows import text
from pykraft.conformance.wire import unanswered
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message

SESSION_WAITS_MAX: Final = 3
"""How often a history waits for a session to expire. After that, a rejected restart leaves the broker as it is."""
PROGRESS_STEPS: Final = 20
FINDINGS_MAX: Final = 5
"""The most findings that one history keeps for a case."""
PROOF_QUIET_PERIODS: Final = 5
"""The quiet periods after which a change that is still missing from the log counts as lost, and not as late."""
SLOW_HEARTBEAT_S: Final = 0.1
"""A heartbeat that took this long may really have timed out, because Kafka gives heartbeats a short deadline."""
_INDEFINITE: Final = (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT)
_SWITCHED_OFF: Final = (ErrorCode.SECURITY_DISABLED, ErrorCode.TOPIC_DELETION_DISABLED)
_RESULT_FIELDS: Final = ("errorCode", "response", "result")
"""The fields of the checks that look only at a response, and not at the log."""
type _Verdicts = dict[str, list[Check]]
"""The failed checks of a step, by the id of their case."""
type _Rated = dict[str, tuple[Certainty, list[Check]]]
"""The most certain of a step's failed checks, with that certainty, by the id of their case."""


@dataclass
class Shared:
    """What all histories of a run share. They read the log through `controller`, and take turns to send requests."""

    controller: Controller
    cluster_id: str
    session_s: float
    outcome: Outcome = field(default_factory=Outcome)
    shutdowns: Shutdowns = field(default_factory=Shutdowns)
    turn: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)
    unclean_default: bool | None = None
    lost_in_a_row: Counter[int] = field(default_factory=Counter)
    """For each API, how many of its latest requests had no definite result."""
    suspected_apis: set[int] = field(default_factory=set)
    """The APIs with a finding about a request that had no definite result."""
    doubted_records: set[str] = field(default_factory=set)
    """The types of the records that can be at fault for a finding about the log."""
    not_late: dict[str, Certainty] = field(default_factory=dict)
    """For each case, the highest certainty of a failure that was still there after the quiet period."""
    delayed_steps: set[tuple[str, int]] = field(default_factory=set)
    """The steps that begin only after a quiet period, as the name of the history and the number of the step."""

    def resume_suspected_apis(self) -> None:
        """Let a repetition send the suspected APIs that the histories have given up, so that a failure can recur."""
        for key in self.suspected_apis:
            if self.lost_in_a_row.pop(key, 0) >= UNANSWERED_MAX:
                del self.outcome.refusals[key]

    async def read_log(self) -> list[Message]:
        """Return the new records, from a new leader if necessary. Raises FailedError, SkippedError, OSError."""
        records = await self.controller.across_elections(self.controller.log.read)
        return [each.message for each in records]


class JudgingReceiver:
    """The receiver of one history. `client` has the history's own connections, background heartbeats and traffic."""

    def __init__(self, shared: Shared, client: Controller, own: Resources, name: str) -> None:
        self.client = client
        self.name = name
        self.findings: list[Finding] = []
        self._shared = shared
        self._own = own
        self._seed = shared.controller.settings.history_seed
        self.history = History(self, own, Random(f"{self._seed} {name}"), shared.cluster_id, client.features)
        self.state = self._current_state()
        self._steps = 0
        self.sent_apis: set[int] = set()
        self._session_waits = 0
        self._heard_s: dict[int, float] = {}
        """The time of each broker's last heartbeat, or infinity while background heartbeats keep its session."""
        self._former: frozenset[Subject] = frozenset()
        self._unsettled: set[Subject] = set()
        """The subjects that a request without a definite result may still change."""
        self._unreliable: set[Subject] = set()
        """The subjects of a lost request, a missing effect or an expired session, which can affect later steps."""

    @property
    def image(self) -> MetadataImage:
        """The history's part of the metadata, as of the last read of the log."""
        return self.state.image

    @property
    def has_unsettled_request(self) -> bool:
        """Whether a request without a definite result may still take effect."""
        return bool(self._unsettled)

    def versions(self, key: int) -> Sequence[int]:
        """Return the versions among which the history may choose, or none if it must do without the API."""
        shared = self._shared
        # `send` drops the requests of other refused APIs, so that a repetition makes the same random choices.
        keeps_topics = key == ApiKey.DELETE_TOPICS and key in shared.outcome.refusals
        is_misleading = shared.controller.instruments.avoids(api_name(key), api_name(ApiKey.FETCH))
        if keeps_topics or is_misleading or not shared.controller.offers(key):
            return ()
        versions = shared.controller.usable_versions(key)
        # Only later versions tell whether deletions are switched off, and what the defaults of a topic are.
        is_first = key in (ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS) and key not in self.sent_apis
        return versions[-1:] if is_first else versions

    def _current_state(self) -> State:
        log = self._shared.controller.log
        return State(own_image(log.image, self._own, log.end_offset - 1), self._own)

    async def catch_up(self) -> list[Message]:
        """Read the log, update `state`, and return the new records."""
        records = await self._shared.read_log()
        if self._shared.controller.log.end_offset - 1 != self.image.offset:
            self.state = self._current_state()
        if self.client.leader_epoch < self._shared.controller.log.leader_epoch:
            self._shared.shutdowns.forget(self.image.brokers)
            await self.client.follow_leader()
        return records

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Let other histories run during the block. This history's brokers delay none of their shutdowns."""
        await report_offsets(self.history, CAUGHT_UP_OFFSET)
        self._shared.turn.release()
        yield
        await self._shared.turn.acquire()
        await self.catch_up()

    async def outwait_session(self, broker_id: int) -> bool:
        """Pause for one broker session. Return False instead if that is too long, or has happened too often."""
        session_s = self._shared.session_s
        if self._session_waits == SESSION_WAITS_MAX or session_s > AWAITED_SESSION_S_MAX:
            return False
        self._session_waits += 1
        async with self.paused():
            await trio.sleep(session_s * (1 + SLACK))  # The sessions of the other stopped brokers expire too.
        return True

    async def send(self, request: Message, version: int) -> Any:
        """Send a request, and judge the step. Raises FailedError, SkippedError, OSError if the target is unusable."""
        shared, key = self._shared, request.API_KEY
        self._steps += 1
        if self._steps % PROGRESS_STEPS == 1:
            self.client.settings.show_progress(f'generated histories, step {self._steps} of "{self.name}"')
        is_direct = key in self.client.versions
        is_for_broker = any(each.resource_type == ResourceType.BROKER for each in getattr(request, "resources", ()))
        if key in shared.outcome.refusals or (is_for_broker and not is_direct):
            return None  # The broker of --bootstrap-server rejects the configs of other brokers.
        self.sent_apis.add(key)
        if (self.name, self._steps) in shared.delayed_steps:
            await trio.sleep(self.client.settings.quiet_s)
            await self.catch_up()
        before, epoch, sent_s = self.state, shared.controller.log.leader_epoch, trio.current_time()
        response, breakdown = await self._exchange(request, version)
        took_s = trio.current_time() - sent_s
        records = await self.catch_up()
        step = Step(
            self._own,
            shared.cluster_id,
            type(request).decode(request.encode(version), version),
            version,
            response,
            before,
            self.state,
            records,
            shared.unclean_default,
            frozenset(self.history.shutting_down),
            self._former,
            is_forwarded=not is_direct,
        )
        entries = entries_of(step)
        if shared.controller.log.leader_epoch != epoch:
            breakdown = "a new quorum leader"
        # NOT_CONTROLLER is also the error for an AlterPartition with an epoch from the future.
        is_lost = any(
            each.code == ErrorCode.REQUEST_TIMED_OUT or (each.code == ErrorCode.NOT_CONTROLLER and not each.problem)
            for each in entries
        )
        if breakdown or is_lost:
            await self._note_lost(step, entries, breakdown, took_s)
            return None
        release = self.client.settings.release
        prediction = Prediction(release, self.client.is_migrating, shared.shutdowns) if release and is_direct else None
        self._learn(await self._judge(step, entries, prediction), entries, sent_s)
        return response

    async def _exchange(self, request: Message, version: int) -> tuple[Any, str | None]:
        """Return the response, or a timeout in its place, and what has happened if the connection broke."""
        try:
            return await self.client.send(request, version), None
        except FailedError as failure:
            breakdown = None if failure.cause == unanswered(request.API_KEY) else str(failure.got)
        except OSError:
            breakdown = None
        return Rejection(ErrorCode.REQUEST_TIMED_OUT), breakdown

    async def _note_lost(self, step: Step, entries: Sequence[Entry], breakdown: str | None, took_s: float) -> None:
        """Go on after a request that may or may not have taken effect."""
        shared = self._shared
        if breakdown:
            checks = [Check(entries[0].subject, "result", "a response of the same leader", breakdown, holds=False)]
        else:
            checks = self._unfounded_errors(step, entries, took_s)
        if checks:
            shared.suspected_apis.add(step.api)
            self._note_failure(operation_of(step, entries).case_id(Aspect.DECISION), step, checks, Certainty.DOUBTFUL)
        shared.lost_in_a_row[step.api] += 1
        if shared.lost_in_a_row[step.api] == UNANSWERED_MAX:
            shared.outcome.refusals[step.api] = f"{api_name(step.api)} gets no definite result"
        shared.shutdowns.forget(self._own.broker_ids)
        await trio.sleep(self.client.settings.quiet_s)
        await self.catch_up()
        if not step.before.differences(self.state):
            self._unsettled.update(scope_of(entries))
        self._unreliable.update(each.subject for each in entries)

    def _unfounded_errors(self, step: Step, entries: Sequence[Entry], took_s: float) -> list[Check]:
        """Return a failed check for each valid entry to which a leader gave no definite result, for no known reason."""
        is_unanswered = isinstance(step.response, Rejection)
        is_overloaded = step.api is ApiKey.BROKER_HEARTBEAT and took_s >= SLOW_HEARTBEAT_S
        awaits_migration = self._shared.controller.log.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        if is_unanswered or is_overloaded or awaits_migration:
            return []
        return [
            Check(each.subject, "errorCode", ErrorCode.NONE, each.code, holds=False)
            for each in entries
            if each.code in _INDEFINITE and each.problem is None and not each.is_optional
        ]

    async def _judge(self, step: Step, entries: Sequence[Entry], prediction: Prediction | None) -> Step:
        """Judge a step, and return it with the records that came late."""
        outcome = self._shared.outcome
        verdicts = self._usable_verdicts(step, judge(step, entries, prediction))
        failed = {case_id: checks for case_id, checks in verdicts.items() if checks}
        rated = self._rated(step, failed)
        if self._needs_wait(rated):
            step, rated = await self._await_late_changes(step, failed, prediction)
        for case_id, (certainty, checks) in rated.items():
            self._note_failure(case_id, step, checks, certainty)
            if case_id == operation_of(step, entries).case_id(Aspect.EFFECT):
                self._unreliable.update(each.subject for each in checks)
        outcome.passed_steps.update(verdicts.keys() - rated.keys())
        missing = [each for each in SITUATIONS if each.case_id in verdicts and each not in outcome.situations]
        outcome.situations.update(each for each in missing if each.occurs(step, entries))
        return step

    def _usable_verdicts(self, step: Step, verdicts: _Verdicts) -> _Verdicts:
        """Drop the verdicts of a failed step that an earlier request or the expiry of a session may have spoiled."""
        if not any(verdicts.values()):
            return verdicts
        if not self._unsettled.isdisjoint(step.changed):
            return {}
        if self._may_have_expired_session(step):
            return {case_id: checks for case_id, checks in verdicts.items() if not all(map(depends_on_timers, checks))}
        return verdicts

    def _may_have_expired_session(self, step: Step) -> bool:
        """Return whether the step fences or replaces a broker that has been silent for most of a session."""
        silent_since_s = trio.current_time() - self._shared.session_s * (1 - SLACK)
        broker_ids = fenced_brokers(step)
        if step.replaces_unfenced_broker:
            broker_ids.add(step.request.broker_id)
        return any(self._heard_s.get(each, silent_since_s) <= silent_since_s for each in broker_ids)

    def _rated(self, step: Step, failed: _Verdicts) -> _Rated:
        """Return the certainty of each failed case, with the checks that establish it."""
        if not failed:
            return {}
        blame = Blame(step, entries_of(step), self._unreliable)
        return {case_id: blame.strongest(case_id, checks) for case_id, checks in failed.items()}

    def _needs_wait(self, rated: _Rated) -> bool:
        """Return whether a failure says more than its case's earlier ones. Waiting for each would take too long."""
        return any(certainty > self._shared.not_late.get(case_id, 0) for case_id, (certainty, _) in rated.items())

    async def _await_late_changes(
        self, step: Step, failed: _Verdicts, prediction: Prediction | None
    ) -> tuple[Step, _Rated]:
        """Return the step with its late records, and the failures that remain after the quiet period.

        A controller may elect after it has responded. A slow machine can delay that further, so a failure is only
        probable if it disappears within PROOF_QUIET_PERIODS.
        """
        step, again = await self._after_quiet_period(step, prediction)
        rated = self._rated(step, {case_id: checks for case_id, checks in failed.items() if again.get(case_id)})
        for _ in range(PROOF_QUIET_PERIODS - 1):
            proven = {
                case_id: checks for case_id, (certainty, checks) in rated.items() if certainty is Certainty.PROVEN
            }
            if not proven:
                break
            step, again = await self._after_quiet_period(step, prediction)
            for case_id, checks in proven.items():
                if {each.subject for each in checks}.isdisjoint(each.subject for each in again.get(case_id, ())):
                    rated[case_id] = Certainty.PROBABLE, checks
        not_late = self._shared.not_late
        for case_id, (certainty, _) in rated.items():
            not_late[case_id] = max(certainty, not_late.get(case_id, certainty))
        return step, rated

    async def _after_quiet_period(self, step: Step, prediction: Prediction | None) -> tuple[Step, _Verdicts]:
        """Extend a step by one quiet period, and return it with its new verdicts."""
        await trio.sleep(self.client.settings.quiet_s)
        late = await self.catch_up()
        step = replace(step, after=self.state, records=[*step.records, *late])
        return step, judge(step, entries_of(step), prediction)

    def _note_failure(self, case_id: str, step: Step, checks: Sequence[Check], certainty: Certainty) -> None:
        request = f"request: {api_name(step.api)} v{step.version} {text(step.request)}"
        suspects = with_records(step.api)
        doubted = self._shared.doubted_records
        if checks[0].field in _RESULT_FIELDS:  # A wrong record can also be the reason, if it has misled the history.
            unreplayable = self._shared.controller.log.first_unreplayable
            suspects[1:] = [each for each in suspects[1:] if each in doubted or each == unreplayable]
        else:
            doubted.update(suspects[1:])
        self.note(case_id, checks, step.before, request, certainty, suspects=suspects)

    def note(
        self,
        case_id: str,
        checks: Sequence[Check],
        before: State,
        event: str,
        certainty: Certainty,
        *,
        suspects: Sequence[str] = (),
    ) -> None:
        """Keep the failed checks of the latest step. `event` says what has happened in it."""
        if sum((each.case_id, each.certainty) == (case_id, certainty) for each in self.findings) < FINDINGS_MAX:
            place = f'step {self._steps} of the history "{self.name}", with seed {self._seed}'
            failure, traffic = failure_of(checks, before, place, event), list(self.client.traffic)
            failure.suspects = suspects
            self.findings.append(Finding(case_id, self.name, self._steps, certainty, failure, traffic))

    def _learn(self, step: Step, entries: Sequence[Entry], sent_s: float) -> None:
        """Keep what a step reveals about the target's settings and its state in memory."""
        shared = self._shared
        shared.lost_in_a_row[step.api] = 0
        shared.shutdowns.follow(step)
        self._former |= {each for each in step.changed if each.kind == "topic" and each not in step.after.facts}
        for broker_id in fenced_brokers(step) - step.asking_to_stop:
            if self._heard_s.get(broker_id) == math.inf:  # A background heartbeat can unfence it at any time.
                self._unreliable.add(Subject("broker", broker_id))
        if step.api is ApiKey.BROKER_HEARTBEAT and not step.response.error_code:
            is_renewed = not step.asking_to_stop and shared.session_s > 2 * renewals.INTERVAL_S
            self._heard_s[step.request.broker_id] = math.inf if is_renewed else sent_s
        for code in _SWITCHED_OFF:
            if any(each.code == code for each in entries):
                shared.outcome.refusals[step.api] = f"{api_name(step.api)} gets {code.name}"
        if step.api is ApiKey.CREATE_TOPICS:
            for topic, entry in zip(step.request.topics, entries, strict=True):
                if entry.is_accepted and all(each.name != UNCLEAN for each in topic.configs):
                    values = [each.value for each in entry.result.configs or () if each.name == UNCLEAN]
                    shared.unclean_default = values == ["true"] if values else shared.unclean_default
