"""Runs generated request sequences (episodes) in rounds, and investigates unexpected responses after each round.

The episodes of a round run concurrently, because each may wait seconds for the target. They depend only on the findings
of earlier rounds, so the order in which they finish does not affect the result.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.apis import APIS, FOR_ALL_GROUPS, GROUPS, TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.discovery import require_no_new_broker
from pykraft.conformance.endpoint.findings import Symptom, splits_states
from pykraft.conformance.endpoint.generator.consumer_groups import without_assignment_pause
from pykraft.conformance.endpoint.generator.defaults import CLIENTS, UNUSUAL, Unusual
from pykraft.conformance.endpoint.generator.episodes import PARTITIONS, Need
from pykraft.conformance.endpoint.generator.requests import TOPICS
from pykraft.conformance.endpoint.generator.themes import Theme
from pykraft.conformance.endpoint.generator.usual import Activity
from pykraft.conformance.endpoint.generator.workflows.application import Application
from pykraft.conformance.endpoint.investigation import Evidence, Investigation
from pykraft.conformance.endpoint.outcomes import is_response
from pykraft.conformance.endpoint.playback import Compared, Playback
from pykraft.conformance.endpoint.probes import probe_coordinators, probe_topics
from pykraft.conformance.endpoint.translation import Episode
from pykraft.conformance.endpoint.workers import Workers
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.image.metadata_version import TRANSACTION_VERSION
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey

K = ApiKey
ROUNDS: Final = (2, 4, 5, 5)
"""The number of random request sequences of each kind to run, with one entry for each search round."""
PATIENT_ROUND: Final = 1
"""The search round in which one request sequence of each kind fetches with a real consumer's MaxWaitMs.

Using that wait in every sequence would be too slow.
"""
LATEST_VERSIONS_ROUND: Final = 2
RANDOM_VERSIONS_ROUND: Final = 3
"""The search round in which scripted workflows use random API versions. An earlier round uses the latest ones.

By this round, the simple differences have been found and reduced to short request sequences.
"""
WORKERS: Final = 10
ATTEMPTS_MAX: Final = 3
"""The most request sequences with which one search round tries to reproduce a response difference."""


@dataclass
class Tally:
    """The request counts and response differences that a search has collected. Differences are keyed by id."""

    generated: int = 0
    compared: dict[ApiKey, Counter[int]] = field(default_factory=lambda: defaultdict(Counter))
    """The number of compared requests of each version."""
    working: set[ApiKey] = field(default_factory=set)
    """The APIs in which a request has succeeded on both the target and the reference cluster."""
    occurrences: dict[str, Counter[tuple[ApiKey, int]]] = field(default_factory=lambda: defaultdict(Counter))
    needs: dict[str, set[Need]] = field(default_factory=lambda: defaultdict(set))
    """Maps the id of a response difference to the client libraries and features that it affects by default."""
    untried: set[Need] = field(default_factory=set)
    """The client libraries and features that were not fully tested.

    One of their requests was skipped, because an earlier response differed from the expected one.
    """
    causes: dict[str, Evidence] = field(default_factory=dict)
    seeds: dict[str, int] = field(default_factory=dict)
    """For the id of each difference that was found, the random seed that exposed it."""
    unrepeated: dict[str, str] = field(default_factory=dict)
    """The title of each response difference that could not be reproduced, by its id."""
    unselected: dict[str, Level] = field(default_factory=dict)
    """The severity of each response difference that was found but that --case or --skip excludes, by its id.

    Differences of `Level.KAFKA` are not recorded.
    """
    undecided: set[str] = field(default_factory=set)
    """The ids of the response differences that --case or --skip excluded, and of their broader and narrower forms.

    Entries with these ids are kept when a known-failures file is rewritten.
    """

    @property
    def broken(self) -> set[ApiKey]:
        """The APIs for which some response differed from the expected one and no request succeeded."""
        return {key for occurrences in self.occurrences.values() for key, _ in occurrences} - self.working


class _EpisodePlan(NamedTuple):
    theme: Theme
    seed: str
    avoided: set[Unusual]
    draws_versions: bool = True


class Search:
    """Searches for differences between the responses of the cluster under test and pykraft's reference cluster.

    `themes` are the kinds of request sequences to generate. `wanted` decides whether to investigate a difference, given
    its id and the ids of its more general forms. `found` gets the id and the title of each new difference that matters.
    """

    def __init__(
        self,
        clusters: Clusters,
        themes: Sequence[Theme],
        wanted: Callable[..., bool],
        settle_s: float,
        found: Callable[[str, str], None],
    ) -> None:
        self.tally = Tally()
        self.offered: dict[ApiKey, Sequence[int]] = {}
        """The versions that both the target and the reference serve."""
        self._clusters, self._themes, self._wanted = clusters, themes, wanted
        self._settle_s, self._found = settle_s, found
        self._known: set[str] = set()
        self._accepted: set[tuple[int, str]] = set()
        self._avoided: set[Unusual] = set()
        """The request values that the target mishandles.

        Later sequences avoid them, so that they hide no other fault.
        """

    def prepare(self, skipped: Collection[str]) -> None:
        """Probe the target, start the reference cluster, and determine the API versions that both serve.

        Raises TargetError, UnreachableError, ConfigError.
        """
        clusters, target = self._clusters, self._clusters.target
        unsent = {key for key, api in APIS.items() if api.group in skipped} - FOR_ALL_GROUPS
        target.switched_off = dict.fromkeys(unsent, "its group is skipped")
        target.endpoint.versions = {key: own for key, own in target.endpoint.versions.items() if key not in unsent}
        with clusters.client(target.endpoint) as client:
            probe_topics(client, target)
            probe_coordinators(client, target, GROUPS.keys() - skipped)
        for key, versions in target.endpoint.versions.items():
            common = [each for each in versions if each in clusters.reference().versions.get(key, ())]
            if not common:
                target.switched_off.setdefault(key, f"Kafka {clusters.release} serves none of these versions")
            elif key not in target.switched_off:
                self.offered[key] = common

    def run_round(self, workers: Workers, seed: int, number: int) -> None:
        """Generate one round of request sequences from `seed`, compare the responses, and shrink new differences.

        Raises TargetError, UnreachableError.
        """
        plans = list(self._plans(seed, number))
        stage = f"seed {seed}, round {number + 1} of {len(ROUNDS)}"
        replayed = list(workers.map(self._episode, plans, stage + ": episode {number} of {count}"))
        new: dict[str, list[tuple[Episode, Symptom]]] = defaultdict(list)
        for episode, sequence in replayed:
            self.tally.generated += len(episode.steps)
            tried = {compared.position for compared in sequence}
            self.tally.untried.update(
                step.need for at, step in enumerate(episode.steps) if step.need and at not in tried
            )
            for at, compared in enumerate(sequence):
                self._count(compared)
                for symptom in (each for each, _ in compared.differences if each.id not in self._known):
                    steps = [episode.steps[each.position] for each in sequence[: at + 1]]
                    new[symptom.id].append((episode._replace(steps=steps), symptom))
        if new:
            list(workers.map(require_no_new_broker, [self._clusters.target], stage + ": listing the brokers"))
        followed_up = workers.map(self._follow_up, new.values(), stage + ": shortening difference {number} of {count}")
        for id_, evidence in zip(new, followed_up, strict=True):
            episode, symptom = new[id_][0]
            if evidence is not None:
                self._note_cause(id_, evidence, seed)
            elif not self._may_be_wanted(symptom):
                self._known.add(id_)
                if symptom.level is not Level.KAFKA:
                    self._note_unselected(symptom)
            elif symptom.level is not Level.KAFKA:
                self.tally.unrepeated[id_] = symptom.title_for([episode.steps[-1].request.API_KEY])
        self._accepted |= {
            (compared.key, difference.expected)
            for _, sequence in replayed
            for compared in sequence
            for symptom, difference in compared.differences
            if symptom.id in self._known and difference.actual == "NONE"
        }

    def _plans(self, seed: int, number: int) -> Iterator[_EpisodePlan]:
        """Yield a plan for each request sequence of a round.

        The first round begins with real clients' default requests.
        """
        themes = [theme for theme in self._themes if self.offered.keys() >= set(theme.needs)]
        usual = [theme for theme in themes if issubclass(theme.recorder, Activity)]
        workflows = [(theme, theme.workflow) for theme in themes if theme.workflow is not None]
        random = [theme for theme in themes if theme not in usual and theme.workflow is None]
        if not self.tally.generated:
            yield from (_EpisodePlan(theme, client, set()) for theme in usual for client in CLIENTS)
        for position in range(ROUNDS[number]):
            is_patient = (number, position) == (PATIENT_ROUND, 0)
            avoided = self._avoided | {unusual for unusual in UNUSUAL if is_patient and unusual.field == "max_wait_ms"}
            own_seed = f"{seed}-{number}-{position}"
            yield from (_EpisodePlan(theme, own_seed, avoided) for theme in random)
            if position == 0 and number in (LATEST_VERSIONS_ROUND, RANDOM_VERSIONS_ROUND):
                for theme, workflow in workflows:
                    yield _EpisodePlan(
                        theme, f"{own_seed}-{workflow.__name__}", avoided, number == RANDOM_VERSIONS_ROUND
                    )

    def _note_cause(self, first_id: str, evidence: Evidence, seed: int) -> None:
        tally = self.tally
        symptom = evidence.symptom
        tally.unrepeated.pop(first_id, None)
        if evidence.sequence[-1].step.need is None:
            tally.needs.pop(first_id, None)
        if evidence.unusual is None:
            self._known.add(first_id)
        else:
            self._avoided.add(evidence.unusual)
            tally.occurrences[symptom.id] = tally.occurrences.pop(first_id)
        if self._wanted(symptom.id, *symptom.wider_ids):
            if evidence.level is not Level.KAFKA and symptom.id not in tally.causes:
                self._found(symptom.id, symptom.title_for(sorted({key for key, _ in tally.occurrences[symptom.id]})))
            tally.causes[symptom.id] = evidence
            tally.seeds[symptom.id] = seed
        elif evidence.level is not Level.KAFKA:
            self._note_unselected(symptom)

    def _note_unselected(self, symptom: Symptom) -> None:
        self.tally.unselected[symptom.id] = symptom.level
        self.tally.undecided.update(
            [symptom.id], symptom.wider_ids, (symptom.only_with(unusual).id for unusual in UNUSUAL)
        )

    def _may_be_wanted(self, symptom: Symptom) -> bool:
        """Return whether --case and --skip select this kind of response difference, or one of its variants.

        A variant occurs only with an unusual request value. Which one applies is not known before the investigation.
        """
        return any(self._wanted(form.id, *form.wider_ids) for form in (symptom, *map(symptom.only_with, UNUSUAL)))

    def _count(self, compared: Compared) -> None:
        tally, key, version = self.tally, compared.key, compared.step.version
        tally.compared[key][version] += 1
        if is_response(compared.actual) and not error_names([compared.actual, compared.step.response]):
            faults = (difference for symptom, difference in compared.differences if symptom.level is not Level.KAFKA)
            if not any(map(splits_states, faults)):
                tally.working.add(key)
        for each, _ in compared.differences:
            tally.occurrences[each.id][key, version] += 1
            if compared.step.need is not None:
                tally.needs[each.id].add(compared.step.need)

    def _follow_up(self, occurrences: Sequence[tuple[Episode, Symptom]]) -> Evidence | None:
        def usual_and_short(occurrence: tuple[Episode, Symptom]) -> tuple[bool, bool, bool, int]:
            steps = occurrence[0].steps
            need = steps[-1].need
            return need is None, need is None or need.ability is None, bool(need and need.compression), len(steps)

        for episode, symptom in sorted(occurrences, key=usual_and_short)[:ATTEMPTS_MAX]:
            if self._may_be_wanted(symptom) and (
                evidence := Investigation(self._clusters, episode, symptom, self._settle_s, self._known.copy()).run()
            ):
                return evidence
        return None

    def _episode(self, plan: _EpisodePlan) -> tuple[Episode, list[Compared]]:
        theme, seed, avoided, draws_versions = plan
        clusters, target, offered = self._clusters, self._clusters.target, dict(self.offered)
        if K.END_TXN in theme.needs and target.features.get(TRANSACTION_VERSION, 0) < 2:
            for key in offered.keys() & TRANSACTIONS_V2_SINCE:
                offered[key] = [each for each in offered[key] if each < TRANSACTIONS_V2_SINCE[key]] or offered[key]
        defined = broker_definitions(clusters.release)
        too_new = [name for name in TOPICS["strict"][0] if "timestamp" in name and f"log.{name}" not in defined]
        with clusters.client(clusters.reference()) as client:
            recorder = theme.recorder(client, offered, seed, client.allowed.prefix)
            recorder.avoided |= avoided
            recorder.create_topics(
                {"num_partitions": PARTITIONS, "replication_factor": target.replication_factor}, too_new
            )
            if K.CONSUMER_GROUP_HEARTBEAT in theme.needs and target.pauses_between_assignments:
                fields = without_assignment_pause(f"{client.allowed.prefix}group")
                recorder.send_fields(K.INCREMENTAL_ALTER_CONFIGS, **fields)
            if isinstance(recorder, Application) and theme.workflow is not None:
                recorder.run(theme.workflow, target.replication_factor, draws_versions=draws_versions)
            else:
                recorder.generate()
            episode = Episode(
                client.allowed.prefix, recorder.builder.now_ms, recorder.steps, client.allowed.topic_names
            )
        with clusters.client(target.endpoint, episode.prefix) as client:
            playback = Playback(episode, client, self._settle_s, known=self._known, accepted=self._accepted)
            return episode, list(playback)
