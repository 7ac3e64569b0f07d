"""Builds a report's cases, abilities and API coverage from the comparison of an endpoint with the reference cluster.

The comparison has no fixed list of tests: it sends thousands of requests and finds a few *causes*, which are the
reproducible kinds of response difference. Reports, JUnit files and known failures need cases with stable ids, so one
case is created for

- each cause, with a verdict that depends on its level,
- each API without a fault, as passed or skipped, and
- each scripted test.

The *abilities* summarize whether real clients can use the target, for example to store records. The *coverage* says
which versions of each API were compared, and why the others were not.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.abilities import ABILITIES, RUN_KIP_848_GROUPS
from pykraft.conformance.endpoint.apis import APIS, CONNECTION_GROUP, GROUPS
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.findings import stops_clients
from pykraft.conformance.endpoint.fixed_cases import FixedCase
from pykraft.conformance.endpoint.generator.defaults import CLIENTS, KAFKA_GO, MetBy, is_current
from pykraft.conformance.endpoint.messages import FieldValue
from pykraft.conformance.endpoint.search import Tally
from pykraft.conformance.endpoint.trial import FailedError, Tried
from pykraft.conformance.endpoint.wording import Wording, version_ranges
from pykraft.conformance.report import CONNECT, Ability, Coverage, Result, Verdict, with_wire
from pykraft.conformance.runner import PASSED_BYTES_MAX, UNREACHABLE
from pykraft.core.controller.releases import RELEASES
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError

K = ApiKey
NOT_IN_THE_SUITE: Final = "not part of the suite"
NOT_OFFERED: Final = "not offered by the target"
_FAULTY: Final = (Verdict.FAIL, Verdict.WARN, Verdict.KNOWN)


class Results:
    """Builds a report's cases, abilities and coverage. With `is_strict`, a difference of level SHOULD is a failure."""

    def __init__(self, tally: Tally, clusters: Clusters, *, is_strict: bool) -> None:
        self._tally, self._target, self._clusters, self._is_strict = tally, clusters.target, clusters, is_strict
        self._fixed: dict[FixedCase, Result] = {}

    @property
    def compared_ids(self) -> set[str]:
        """The id of each compared API's own case, which a report has only if the API has no fault."""
        return {_id_of(key) for key, versions in self._tally.compared.items() if versions}

    def cases(self, *, is_interrupted: bool) -> list[Result]:
        """Return the results of all cases, with the most urgent failures first. An API passes only in a whole run."""
        found = [self._cause(id_) for id_ in sorted(self._tally.causes)]
        faulty = {key for each in found if each.verdict in _FAULTY for key in self._apis(each.id)}
        found += [self._api(key) for key in APIS if key not in faulty and not is_interrupted]
        found += self._fixed.values()
        return sorted(found, key=lambda case: (*self._urgency(case), list(GROUPS).index(case.group)))

    def _urgency(self, case: Result) -> tuple[bool, bool, MetBy]:
        """Return a key that sorts failures by their impact on clients with default settings.

        Failures that break these clients come first, then other failures that they encounter, and last those in old API
        versions.
        """
        stopped = chain.from_iterable((case.stops or {}).values())
        return case.cause is None, CLIENTS.keys().isdisjoint(stopped), self._met_by(case)

    def _met_by(self, case: Result) -> MetBy:
        for fixed in self._fixed:
            if fixed.id == case.id and case.cause is not None:
                return fixed.met_by
        if self._clients(case.id):
            return MetBy.DEFAULTS
        offered = self._target.endpoint.versions
        occurrences = self._tally.occurrences.get(case.id, ())
        is_old = bool(occurrences) and not any(is_current(key, version, offered[key]) for key, version in occurrences)
        return MetBy.OLD_VERSIONS if is_old else MetBy.OTHER_USES

    def _stops(self, id_: str) -> dict[str, list[str]]:
        """Map each ability, such as storing records, to the client libraries that lose it through this difference.

        If a client breaks only with compression, the compression type is added to its name.
        """
        evidence = self._tally.causes[id_]
        if evidence.level is not Level.MUST or not stops_clients(evidence.difference):
            return {}
        needs = self._tally.needs.get(id_, ())
        always = {(need.client, need.ability) for need in needs if need.compression is None}
        return _by_ability(
            (need.client if (need.client, need.ability) in always else need.sender, need.ability)
            for need in needs
            if need.ability
        )

    def add_fixed(self, case: FixedCase, tried: Tried) -> None:
        """Add the result of a scripted case to the report."""
        title = f"{case.subject} works"
        if isinstance(failure := tried.problem, FailedError):
            title = f"{case.subject} fails"
            verdict = Verdict.FAIL if failure.level is Level.MUST or self._is_strict else Verdict.WARN
            result = self._result(case.id, failure.level, title, verdict, cause=title, rows=[failure.row])
            result.expected = failure.row.expected
            result.got = failure.row.actual
            result.sequence = list(tried.sequence)
            stopped = [*case.stops, *failure.stops]
            result.stops = _by_ability(stopped if failure.level is Level.MUST else ())
            result = with_wire(result, tried.traffic, PASSED_BYTES_MAX)
        elif tried.problem is not None:
            missing = [api_name(key) for key in (*case.needs, *case.set_up) if key not in self._target.listed]
            result = self._result(case.id, Level.MUST, title, Verdict.SKIP, reason=str(tried.problem), missing=missing)
        else:
            result = self._result(case.id, Level.MUST, title, Verdict.PASS)
        self._fixed[case] = result

    def outage(self, error: Exception) -> Result:
        """Build the failed result for a target that has become unreachable during the run."""
        last = ", ".join(dict.fromkeys(chain.from_iterable(self._target.endpoint.unanswered.values())))
        reason = f"{error}; the last requests without a response were {last}" if last else str(error)
        return self._result("E-TOP-DOWN", Level.MUST, UNREACHABLE, Verdict.FAIL, cause=UNREACHABLE, reason=reason)

    def abilities(self, cases: Sequence[Result]) -> Iterator[Ability]:
        """Yield whether each tested feature of the endpoint, such as storing records, works.

        If a failure keeps every client library from connecting, all features are reported as broken.
        """
        lockouts = [case.id for case in cases if case.stops and CLIENTS.keys() <= {*case.stops.get(CONNECT, ())}]
        for name in ABILITIES:
            if not (related := self._cases_of_ability(name, cases)):
                continue
            if lockouts:
                yield Ability(name, False, f"{lockouts[0]} stops clients", [*lockouts, *(case.id for case in related)])
            else:
                yield self._ability(name, related)

    def _cases_of_ability(self, name: str, cases: Sequence[Result]) -> list[Result]:
        """Return the results that are relevant to an ability, such as storing records.

        There are none if no case covers the ability's APIs.
        """
        keys = set(chain.from_iterable(ABILITIES[name]))
        of_apis = {case.id for case in cases if keys.intersection(self._apis(case.id)) or case.id in map(_id_of, keys)}
        if not of_apis:
            return []
        related = of_apis | {fixed.id for fixed in self._fixed if keys.intersection(fixed.needs)}
        return [case for case in cases if case.id in related or name in (case.stops or {})]

    def _ability(self, name: str, cases: Sequence[Result]) -> Ability:
        """Decide from these results whether an ability, such as storing records, works for clients that can connect."""
        ids = [case.id for case in cases]
        stopped_by_case = {case.id: case.stops[name] for case in cases if case.stops and name in case.stops}
        remarks = {id_: f"{id_} stops {', '.join(clients)}" for id_, clients in stopped_by_case.items()}
        needed, _ = ABILITIES[name]
        lacking = [key for key in needed if key not in self._tally.working]
        unselected = self._unselected_in_the_way(name)
        if stopped := CLIENTS.keys() & chain.from_iterable(stopped_by_case.values()):
            works_for_some = not (lacking or unselected) and bool(self._clients_tried(name) - stopped)
            return Ability(name, False, "; ".join(remarks.values()), ids, works_for_some=works_for_some)
        if unselected:
            return Ability(name, None, f"{unselected[0]} may stop clients, but is not selected", ids)
        if lacking:
            return Ability(name, *self._verdict_without(lacking, cases), ids)
        faults = [case.id for case in cases if case.verdict in _FAULTY]
        separator = "; " if remarks else ", "
        return Ability(name, True, separator.join(remarks.get(id_, id_) for id_ in faults), ids, faults)

    def _verdict_without(self, lacking: Sequence[ApiKey], cases: Sequence[Result]) -> tuple[bool | None, str]:
        """Decide whether a feature is broken or just untested, given its required APIs that never succeeded.

        Returns (False, reason) if an API in `lacking` is missing or the first one is faulty, and otherwise (None,
        reason).
        """
        if missing := [api_name(key) for key in lacking if key not in self._target.listed]:
            return False, f"{missing[0]} is missing"
        if any(case.level == Level.MUST and lacking[0] in self._apis(case.id) for case in cases):
            return False, f"no {api_name(lacking[0])} has succeeded"
        return None, self._why_not(lacking[0]) or "no valid request had the expected response"

    def _clients_tried(self, ability: str) -> set[str]:
        """Return the client libraries for which a feature, such as storing records, was fully tested.

        A library is left out if one of its default requests was not sent. For KIP-848 groups, kafka-go is left out too.
        """
        untried = {need.client for need in self._tally.untried if need.ability == ability and not need.compression}
        return CLIENTS.keys() - untried - ({KAFKA_GO.name} if ability == RUN_KIP_848_GROUPS else set())

    def _unselected_in_the_way(self, ability: str) -> list[str]:
        """Return the ids of MUST-level differences that may break an ability, but that --case or --skip excluded."""
        grave = (id_ for id_, level in self._tally.unselected.items() if level is Level.MUST)
        return sorted(id_ for id_ in grave if self._clients(id_, ability))

    def coverage(self) -> Iterator[Coverage]:
        """Yield the version coverage of each API: first the suite's APIs, and then the target's other ones."""
        listed = self._target.listed
        for key in dict.fromkeys([*APIS, *sorted(listed)]):
            name = f"API {key}"
            with suppress(ProtocolError):
                name = api_name(key)
            compared: Mapping[int, int] = self._tally.compared.get(ApiKey(key), {}) if key in APIS else {}
            offered = range(listed[key][0], min(listed[key][1], 99) + 1) if key in listed else ()
            others = [each for each in offered if each not in compared]
            why = self._why_not(ApiKey(key)) if key in APIS else NOT_IN_THE_SUITE
            if key in (K.API_VERSIONS, K.SASL_HANDSHAKE, K.SASL_AUTHENTICATE):
                why = f"only the connection tests, --case {CONNECTION_GROUP}, cover it"
            yield Coverage(name, sum(compared.values()), sorted(compared), others, why)

    def _clients(self, id_: str, ability: str | None = None) -> str:
        needs = (need for need in self._tally.needs.get(id_, ()) if need.compression is None)
        return ", ".join(sorted({need.client for need in needs if ability in (None, need.ability)}))

    def _apis(self, id_: str) -> list[ApiKey]:
        return sorted({key for key, _ in self._tally.occurrences.get(id_, ())})

    def _why_not(self, key: ApiKey) -> str | None:
        if self._tally.compared.get(key):
            return None
        if key not in self._target.listed:
            return NOT_OFFERED
        return self._target.switched_off.get(key, "no request of this run was compared")

    def _result(self, id_: str, level: Level, title: str, verdict: Verdict, **fields: FieldValue) -> Result:
        source = f"the responses of release {self._clusters.release}"
        return Result(id_, id_.rpartition("-")[0], level, title, source, str(RELEASES[0]), None, verdict, **fields)

    def _api(self, key: ApiKey) -> Result:
        why, title = self._why_not(key), f"{api_name(key)} gets the responses that Kafka gives"
        if any(key in self._apis(each) for each in self._tally.unrepeated):
            why = "it had a difference that did not repeat"
        if unselected := sorted(each for each in self._tally.unselected if key in self._apis(each)):
            why = f"it has differences that are not selected: {', '.join(unselected)}"
        missing = [api_name(key)] if why == NOT_OFFERED else []
        verdict = Verdict.SKIP if why else Verdict.PASS
        return self._result(_id_of(key), Level.MUST, title, verdict, reason=why, missing=missing)

    def _cause(self, id_: str) -> Result:
        evidence, occurrences = self._tally.causes[id_], self._tally.occurrences[id_]
        wording, level, title = Wording(evidence), evidence.level, evidence.symptom.title_for(self._apis(id_))
        verdict = Verdict.FAIL if level is Level.MUST or self._is_strict else Verdict.WARN
        reason = wording.explanation()
        if level is Level.KAFKA:
            verdict = Verdict.SKIP
            reason = f"Kafka {evidence.like} responds as the target does" if evidence.like else "only Kafka's habit"
        versions = {key: version_ranges(each for own, each in occurrences if own is key) for key in self._apis(id_)}
        seen = [f"{api_name(key)} v{ranges}" for key, ranges in versions.items()]
        if clients := self._clients(id_):
            seen.append(f"in requests like those of {clients} with default settings")
        row = wording.row()
        result = self._result(
            id_,
            level,
            title,
            verdict,
            expected=row.expected,
            got=row.actual,
            rows=[row],
            reason=reason,
            cause=None if level is Level.KAFKA else title,
            sequence=list(wording.sequence()),
            seen="; ".join(seen),
            stops=self._stops(id_),
        )
        return with_wire(result, evidence.traffic, PASSED_BYTES_MAX)


def _by_ability(stopped: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    clients: dict[str, list[str]] = {}
    for client, ability in sorted(set(stopped)):
        clients.setdefault(ability, []).append(client)
    return clients


def _id_of(key: ApiKey) -> str:
    return f"{APIS[key].group}-{api_name(key)}"
