"""Replays a recorded request sequence on a cluster, to record it anew or to compare the responses.

After a difference that may have left the two clusters in different states, the sequence sends no further requests about
that topic or group. If a transaction is involved, the sequence ends. That also holds for an allowed difference, such as
another assignment or another leader of a group, whose rules only the fixed cases check.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from pykraft.common import real_time
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.allow_list import RefusedError
from pykraft.conformance.endpoint.apis import APIS, Route
from pykraft.conformance.endpoint.client import SHORT_WAIT_S, Client, poll
from pykraft.conformance.endpoint.comparison import View
from pykraft.conformance.endpoint.consistency import Consistency
from pykraft.conformance.endpoint.findings import TRAILING, Symptom, splits_states, symptom
from pykraft.conformance.endpoint.generator.episodes import DELAYED, RECOVERABLE, STATE, SentRequest
from pykraft.conformance.endpoint.messages import GROUP, TOPIC, TRANSACTIONAL_ID, ApiMessage, named, values, walk
from pykraft.conformance.endpoint.nulls import rejected_nulls
from pykraft.conformance.endpoint.outcomes import NO_RESPONSE, Outcome, is_response
from pykraft.conformance.endpoint.own_values import contradictions
from pykraft.conformance.endpoint.translation import Episode, Translation
from pykraft.conformance.endpoint.trees import FieldDifference
from pykraft.conformance.wire import CLIENT_ID
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode

K = ApiKey


class Compared(NamedTuple):
    """A replayed request, translated to the target's ids, with the `actual` response and its differences."""

    position: int
    step: SentRequest
    actual: Outcome
    differences: Sequence[tuple[Symptom, FieldDifference]]

    @property
    def key(self) -> ApiKey:
        return ApiKey(self.step.request.API_KEY)


def _send(client: Client, step: SentRequest, request: ApiMessage) -> Outcome:
    if step.version not in client.versions.get(ApiKey(request.API_KEY), ()):
        raise RefusedError("the cluster does not offer this version")
    with client.sending_as(CLIENT_ID if step.need is None else step.need.client_id):
        return step.sending(client, request, step.version)


def record_again(episode: Episode, client: Client) -> Episode | None:
    """Replay a sequence and return it with the new responses. Return None if a request is refused or times out."""
    translation, steps = Translation(episode, client, is_strict=False), []
    for step in episode.steps:
        request = translation.of(step.request, step)
        try:
            response = _send(client, step, request)
        except RefusedError:
            return None
        if response is NO_RESPONSE:
            return None
        translation.pair_ids(step, response)
        steps.append(step._replace(request=request, response=response))
    return Episode(client.allowed.prefix, episode.now_ms, steps, dict(client.allowed.topic_names))


def is_rejected(step: SentRequest) -> bool:
    """Return whether every part of a request has failed, so that it has changed nothing."""
    if not is_response(step.response):
        return False
    codes = [value for _, field, value in walk(step.response, step.version) if field.attr.endswith("error_code")]
    if step.request.API_KEY in (K.OFFSET_DELETE, K.LEAVE_GROUP) and codes[0] == ErrorCode.NONE:
        del codes[0]  # Their entries have the errors.
    return bool(codes) and all(codes) and ErrorCode.MEMBER_ID_REQUIRED not in codes


@dataclass
class Playback:
    """Replays recorded requests on a cluster and compares the responses, continuing after a difference.

    `known` has the ids of the differences found so far. A read request with a new difference is retried for up to
    `settle_s`. A request that is known to get no response has a short timeout.

    `accepted` has (API, expected error) pairs for invalid requests that the cluster is known to accept. These requests
    are skipped, so that the cluster's state does not diverge from the recording.
    """

    episode: Episode
    client: Client
    settle_s: float = 0
    pause_s: float = 0
    known: Collection[str] = ()
    accepted: Collection[tuple[int, str]] = ()
    _diverged: set[str] = field(default_factory=set)
    """The topics, groups and transactional ids whose states may differ. Their responses are no longer compared."""
    _truncated: set[str] = field(default_factory=set)
    _consistency: Consistency = field(default_factory=Consistency)

    def __iter__(self) -> Iterator[Compared]:
        translation = Translation(self.episode, self.client, is_strict=True)
        for position, step in enumerate(self.episode.steps):
            key, request = ApiKey(step.request.API_KEY), translation.of(step.request, step)
            subjects, changes = self._subjects(step), APIS[key].changes
            if changes and is_rejected(step) and any((key, e) in self.accepted for e in error_names(step.response)):
                continue
            if key is K.DELETE_RECORDS:
                self._truncated |= subjects
            try:
                if self._diverged and subjects <= self._diverged:
                    continue
                compared = self._compare(translation, position, step, request)
            except RefusedError:
                diverged = subjects if changes and not is_rejected(step) else set()
            else:
                yield compared
                diverged = self._split(compared, subjects)
            if diverged and any(kind == TRANSACTIONAL_ID for kind, _ in named(request, step.version)):
                return  # A transaction reaches into topics and groups.
            self._diverged |= diverged
            if changes:
                real_time.sleep(self._pause_after_s(step))

    def _pause_after_s(self, change: SentRequest) -> float:
        """Return how long to pause after a request that changes state.

        If the change takes effect after the response, pause briefly, or for all of `settle_s` when confirming a
        difference.
        """
        if change.note != DELAYED:
            return self.pause_s
        return max(self.pause_s, self.settle_s) if self.pause_s else min(self.settle_s, SHORT_WAIT_S)

    def _subjects(self, step: SentRequest) -> set[str]:
        """Return the groups that a request is about, or else its topics and transactional ids."""
        names = list(named(step.request, step.version))
        ids = values(step.request, step.version, ["topic_id"])
        names += [(TOPIC, self.episode.topic_names[each]) for each in ids if each in self.episode.topic_names]
        is_of_groups = APIS[ApiKey(step.request.API_KEY)].route is Route.GROUP
        return {name for kind, name in names if kind == GROUP or not is_of_groups}

    def _split(self, compared: Compared, subjects: set[str]) -> set[str]:
        found = set()
        for _, each in compared.differences:
            is_of_state = APIS[compared.key].changes or (compared.step.note == STATE and each.field)
            if is_of_state and splits_states(each):
                found |= {name for name in subjects if name in each.where} or subjects
        return found

    def _compare(self, translation: Translation, position: int, step: SentRequest, request: ApiMessage) -> Compared:
        key, allowed, attempts = ApiKey(request.API_KEY), self.client.allowed, []
        view = View(request, step.version, allowed.prefix, self.episode.now_ms, allowed.topic_names, self._truncated)
        absence = symptom(key, FieldDifference("", step.response, NO_RESPONSE, ""))

        def classified(difference: FieldDifference) -> Symptom:
            is_usual = step.need is not None and step.need.ability is not None
            found = symptom(key, difference, is_usual=is_usual).of_look_up(view.looked_up(difference))
            return found.of_recoverable_request(difference) if step.note == RECOVERABLE else found

        def is_settled() -> bool:
            with self.client.waiting_briefly_for(key if absence.id in self.known else None):
                actual = _send(self.client, step, request)
            translation.pair_ids(step, actual)
            expected = translation.of(step.response, step)
            comparable = [
                difference
                for difference in view.differences(expected, actual)
                if not any(name in difference.where for name in self._diverged)
            ]
            differences = [
                *_most_telling(step, comparable, lambda difference: classified(difference).level),
                *self._broken_rules(request, step.version, expected, actual),
            ]
            found = [(classified(difference), difference) for difference in differences]
            attempts.append(Compared(position, step._replace(request=request, response=expected), actual, found))
            return APIS[key].changes or not is_response(actual) or all(each.id in self.known for each, _ in found)

        if not poll(is_settled, lambda: self.settle_s) or attempts[-1].actual is NO_RESPONSE:
            self.known = {*self.known, *(each.id for each, _ in attempts[-1].differences)}
        return attempts[-1]

    def _broken_rules(
        self, request: ApiMessage, version: int, expected: Outcome, actual: Outcome
    ) -> list[FieldDifference]:
        """Validate the parts of a response that cannot be compared between clusters, such as addresses and ids.

        Returns the first violation of each rule.
        """
        first: dict[str, FieldDifference] = {}
        if excess := self.client.trailing_bytes.get((request.API_KEY, version)):
            first[TRAILING] = FieldDifference(TRAILING, 0, excess, "")
        if is_response(actual):
            cluster = self.client.cluster_metadata
            for violation in (
                *contradictions(actual, version, cluster),
                *self._consistency.violations(request, version, expected, actual, cluster),
            ):
                if violation.where not in self._diverged:
                    first.setdefault(violation.field, violation)
            for null in rejected_nulls(actual, version):
                first.setdefault("a null", null)
        return list(first.values())


def _most_telling(
    step: SentRequest, differences: Sequence[FieldDifference], level: Callable[[FieldDifference], Level]
) -> Iterator[FieldDifference]:
    """Yield the main difference for each topic or group in a response. The others are usually its consequences.

    If the main difference is harmless, the first MUST-level difference is yielded too.
    """
    is_of_one_group = step.request.API_KEY in (K.JOIN_GROUP, K.LEAVE_GROUP)
    by_subject: dict[str, list[FieldDifference]] = {}
    for difference in differences:
        by_subject.setdefault("" if is_of_one_group else "".join(difference.where.split("/")[:2]), []).append(
            difference
        )
    for found in by_subject.values():
        grave = [difference for difference in found if level(difference) is Level.MUST]
        first = max(grave if grave and step.need is not None else found, key=splits_states)
        yield first
        if grave and first not in grave and not splits_states(first):
            yield grave[0]
