"""Reproduces a difference, shrinks its request sequence, and checks whether another Kafka release behaves that way.

A difference is confirmed with new topics and groups, and with pauses between the requests. Each symptom is investigated
only the first time that it appears. If some release of Kafka responds to those requests as the target did, the symptom
is allowed wherever else it appears.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.common import real_time
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.client import SHORT_WAIT_S
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.findings import Symptom
from pykraft.conformance.endpoint.generator.defaults import Unusual, unusual_in, without
from pykraft.conformance.endpoint.generator.episodes import SentRequest
from pykraft.conformance.endpoint.nulls import rejecting_client
from pykraft.conformance.endpoint.outcomes import NO_RESPONSE
from pykraft.conformance.endpoint.playback import Compared, Playback, record_again
from pykraft.conformance.endpoint.shrinking import shrunk
from pykraft.conformance.endpoint.translation import Episode
from pykraft.conformance.endpoint.trees import FieldDifference
from pykraft.conformance.wire import Sent
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey

SHRINKING_S_MAX: Final = 30.0
OTHER_RELEASES: Final = (Release(3, 9), Release(4, 0), RELEASES[-1])
"""The last release with the old group coordinator, the first with the new one, and the latest."""
_PAUSE_S: Final = 0.1


class Evidence(NamedTuple):
    """A request sequence whose last response differs from the expected one.

    `like` is another release that responds as the target does. `unusual` is a request value without which the
    difference disappears.
    """

    symptom: Symptom
    difference: FieldDifference
    sequence: Sequence[Compared]
    prefix: str
    topic_names: Mapping[bytes, str]
    traffic: Sequence[Sent]
    like: Release | None = None
    unusual: Unusual | None = None

    @property
    def level(self) -> Level:
        return Level.KAFKA if self.like else self.symptom.level


class Investigation:
    """Reproduces an unexpected response at the end of a request sequence, and minimizes that sequence.

    `known` has the ids of the response differences that were found earlier.
    """

    def __init__(
        self, clusters: Clusters, episode: Episode, symptom: Symptom, settle_s: float, known: Collection[str]
    ) -> None:
        self._clusters, self._episode, self._symptom, self._settle_s = clusters, episode, symptom, settle_s
        self._known = {*known, symptom.id}

    def run(self) -> Evidence | None:
        """Shrink the request sequence, and return it as evidence of the response difference.

        Returns None if the difference cannot be reproduced, or disappears when the target gets more time.
        """
        whole, deadline_s = self._episode.steps, real_time.monotonic() + SHRINKING_S_MAX
        if self._evidence(whole) is None:
            return None
        steps = shrunk(
            whole, lambda candidate: real_time.monotonic() < deadline_s and self._evidence(candidate) is not None
        )
        for candidate in [steps] if steps is whole else [steps, whole]:
            if evidence := self._evidence(candidate, is_patient=True):
                if unusual := self._unusual_behind(candidate):
                    evidence = evidence._replace(symptom=evidence.symptom.only_with(unusual), unusual=unusual)
                if evidence.difference.actual is NO_RESPONSE or rejecting_client(evidence.difference):
                    return evidence  # No Kafka release omits a response or sends such a null.
                others = (other for other in OTHER_RELEASES if other != self._clusters.release)
                return evidence._replace(like=next((other for other in others if self._agrees(candidate, other)), None))
        return None

    def _unusual_behind(self, steps: Sequence[SentRequest]) -> Unusual | None:
        """Return the request value that triggers the difference and that default clients do not
        send, if there is one.
        """

        def is_gone_without(avoided: Sequence[Unusual]) -> bool:
            usual = [step._replace(request=without(avoided, step.request, step.version)) for step in steps]
            return self._evidence(usual) is None and self._evidence(usual, is_patient=True) is None

        present = [
            *dict.fromkeys(found for step in reversed(steps) for found in unusual_in(step.request, step.version))
        ]
        if not present or not is_gone_without(present):
            return None
        return next((present[n] for n in range(len(present) - 1) if is_gone_without(present[: n + 1])), present[-1])

    def _recorded(self, steps: Sequence[SentRequest], release: Release | None, *, is_patient: bool) -> Episode | None:
        with self._clusters.client(self._clusters.reference(release)) as client:
            # Without some of the steps, a member may wait for another one that never comes.
            client.group_wait_s = 10 * SHORT_WAIT_S if is_patient or steps is self._episode.steps else SHORT_WAIT_S
            return record_again(self._episode._replace(steps=steps), client)

    def _evidence(self, steps: Sequence[SentRequest], *, is_patient: bool = False) -> Evidence | None:
        episode = self._recorded(steps, None, is_patient=is_patient)
        if episode is None or not all(map(_has_no_new_error, steps, episode.steps, strict=False)):
            return None
        with self._clusters.client(self._clusters.target.endpoint, episode.prefix) as client:
            if is_patient:
                sequence = list(Playback(episode, client, self._settle_s, _PAUSE_S))
            else:
                sequence = list(Playback(episode, client, known=self._known))
            if sequence and sequence[-1].position == len(steps) - 1:
                for symptom, difference in sequence[-1].differences:
                    if symptom.id == self._symptom.id:
                        names = client.allowed.topic_names
                        return Evidence(symptom, difference, sequence, episode.prefix, names, list(client.traffic))
        return None

    def _agrees(self, steps: Sequence[SentRequest], release: Release) -> bool:
        """Return whether the reference cluster of `release` responds to `steps` as the target does.

        The requests are sent in API versions that both support.
        """
        target, offered = self._clusters.target.endpoint, self._clusters.reference(release).versions

        def fitted(step: SentRequest) -> SentRequest:
            key = ApiKey(step.request.API_KEY)
            common = set(offered.get(key, ())).intersection(target.versions.get(key, ()))
            return step._replace(version=min(common, key=lambda each: abs(each - step.version), default=step.version))

        fitting = [fitted(each) for each in steps]
        episode = self._recorded(fitting, release, is_patient=True)
        if episode is None or not all(map(_has_no_new_error, steps[:-1], episode.steps, strict=False)):
            return False
        with self._clusters.client(target, episode.prefix) as client:
            sequence = list(Playback(episode, client, 0, _PAUSE_S))
        if not sequence or sequence[-1].position != len(steps) - 1:
            return False
        # A null that a client rejects is reported as a cause of its own.
        is_alike = all(rejecting_client(difference) for _, difference in sequence[-1].differences)
        return is_alike and self._evidence(fitting) is not None  # Else only the versions have made the difference.


def _has_no_new_error(before: SentRequest, after: SentRequest) -> bool:
    """Return whether a replayed step has no errors beyond those in its original response.

    With a new error, a shortened sequence could differ for another reason.
    """
    return set(error_names(after.response)) <= set(error_names(before.response))
