"""Turns what a search has seen into the cases, abilities and coverage of a report.

Each cause is a case. So is each API without a cause: it has passed, or was skipped.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from typing import Final

from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.abilities import ABILITIES
from pykraft.conformance.endpoint.apis import APIS, CONNECTION_GROUP, GROUPS
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.connection_cases import ConnectionCase
from pykraft.conformance.endpoint.findings import stops_clients
from pykraft.conformance.endpoint.generator.defaults import CLIENTS, MetBy, is_current
from pykraft.conformance.endpoint.messages import FieldValue
from pykraft.conformance.endpoint.search import Tally
from pykraft.conformance.endpoint.trial import FailedError, Tried
from pykraft.conformance.endpoint.wording import Wording, version_ranges
from pykraft.conformance.report import CONNECT, Ability, Coverage, Result, Verdict, exchanges
from pykraft.conformance.runner import PASSED_BYTES_MAX, UNREACHABLE
from pykraft.controller.releases import RELEASES
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError

K = ApiKey
NOT_IN_THE_SUITE: Final = "not part of the suite"
NOT_OFFERED: Final = "not offered by the target"
_FAULTY: Final = (Verdict.FAIL, Verdict.WARN, Verdict.KNOWN)


class Results:
    """The results of a search. With `is_strict`, a cause of level SHOULD is a failure."""

    def __init__(self, tally: Tally, clusters: Clusters, *, is_strict: bool) -> None:
        self._tally, self._target, self._clusters, self._is_strict = tally, clusters.target, clusters, is_strict
        self._fixed: dict[ConnectionCase, Result] = {}

    def cases(self) -> list[Result]:
        """Return the cases in the order in which a maintainer would work them down."""
        found = [self._cause(id_) for id_ in sorted(self._tally.causes)]
        faulty = {key for each in found if each.verdict in _FAULTY for key in self._apis(each.id)}
        found += [self._api(key) for key in APIS if key not in faulty]
        found += self._fixed.values()
        return sorted(found, key=lambda case: (*self._urgency(case), list(GROUPS).index(case.group)))

    def _urgency(self, case: Result) -> tuple[bool, bool, MetBy]:
        """First what stops clients with their defaults, then what they meet; last what only old versions show."""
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
        """Return by ability the clients that a cause stops. A compression type is named only if it is needed."""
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

    def add_fixed(self, case: ConnectionCase, tried: Tried) -> None:
        """Take the outcome of a case of the connection."""
        title = f"{case.subject} works"
        if isinstance(failure := tried.problem, FailedError):
            title = f"{case.subject} fails"
            verdict = Verdict.FAIL if failure.level is Level.MUST or self._is_strict else Verdict.WARN
            result = self._result(case.id, failure.level, title, verdict, cause=title, rows=[failure.row])
            result.expected = failure.row.expected
            result.got = failure.row.actual
            result.sequence = list(tried.sequence)
            stopped = [*case.stops, *((client, CONNECT) for client in failure.locked_out)]
            result.stops = _by_ability(stopped if failure.level is Level.MUST else ())
            result.wire = exchanges(tried.traffic, PASSED_BYTES_MAX)
        elif tried.problem is not None:
            result = self._result(case.id, Level.MUST, title, Verdict.SKIP, reason=str(tried.problem))
        else:
            result = self._result(case.id, Level.MUST, title, Verdict.PASS)
        self._fixed[case] = result

    def outage(self, error: Exception) -> Result:
        """Return the failure of a target that has ended during the run."""
        last = ", ".join(dict.fromkeys(chain.from_iterable(self._target.endpoint.unanswered.values())))
        reason = f"{error}; the last requests without a response were {last}" if last else str(error)
        return self._result("E-TOP-DOWN", Level.MUST, UNREACHABLE, Verdict.FAIL, cause=UNREACHABLE, reason=reason)

    def abilities(self, cases: Sequence[Result]) -> Iterator[Ability]:
        """Yield the abilities whose APIs are among the cases. If any client can connect, all count as connected."""
        lockouts = [case.id for case in cases if case.stops and CLIENTS.keys() <= {*case.stops.get(CONNECT, ())}]
        for name, (needed, details) in ABILITIES.items():
            keys = {*needed, *details}
            own = [each for each in cases if keys & set(self._apis(each.id)) or each.id in map(_id_of, keys)]
            of_connection = {fixed.id for fixed in self._fixed if not keys.isdisjoint(fixed.needs)}
            stopping = {case.id: case.stops[name] for case in cases if case.stops and name in case.stops}
            if own:
                own = [case for case in cases if case in own or case.id in stopping or case.id in of_connection]
            ids, departures = [each.id for each in own], [each.id for each in own if each.verdict in _FAULTY]
            lacking = [key for key in needed if key not in self._tally.working]
            if not own:
                continue
            words = {id_: f"{id_} stops {', '.join(clients)}" for id_, clients in stopping.items()}
            if lockouts:
                yield Ability(name, False, f"{lockouts[0]} stops clients", [*lockouts, *ids])
            elif stopped := CLIENTS.keys() & chain.from_iterable(stopping.values()):
                is_in_doubt = bool(lacking or self._unselected_in_the_way(name))
                works_for_some = not is_in_doubt and bool(self._clients_tried(name) - stopped)
                yield Ability(name, False, "; ".join(words.values()), ids, works_for_some=works_for_some)
            elif unselected := self._unselected_in_the_way(name):
                yield Ability(name, None, f"{unselected[0]} may stop clients, but is not selected", ids)
            elif not lacking:
                yield Ability(
                    name,
                    True,
                    ("; " if words else ", ").join(words.get(id_, id_) for id_ in departures),
                    ids,
                    departures,
                )
            elif missing := [api_name(key) for key in lacking if key not in self._target.listed]:
                yield Ability(name, False, f"{missing[0]} is missing", ids)
            elif any(each.level == Level.MUST and lacking[0] in self._apis(each.id) for each in own):
                yield Ability(name, False, f"no {api_name(lacking[0])} has succeeded", ids)
            else:
                yield Ability(
                    name, None, self._why_not(lacking[0]) or "no valid request had the expected response", ids
                )

    def _clients_tried(self, ability: str) -> set[str]:
        """Return the clients of which no default request for an ability was left out."""
        untried = {need.client for need in self._tally.untried if need.ability == ability and not need.compression}
        return CLIENTS.keys() - untried

    def _unselected_in_the_way(self, ability: str) -> list[str]:
        """Return the differences that were not followed up, in requests that clients need for an ability."""
        grave = (id_ for id_, level in self._tally.unselected.items() if level is Level.MUST)
        return sorted(id_ for id_ in grave if self._clients(id_, ability))

    def coverage(self) -> Iterator[Coverage]:
        """Yield each API of the suite, and then the target's other ones."""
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
        return self._result(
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
            wire=exchanges(evidence.traffic, PASSED_BYTES_MAX),
        )


def _by_ability(stopped: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    clients: dict[str, list[str]] = {}
    for client, ability in sorted(set(stopped)):
        clients.setdefault(ability, []).append(client)
    return clients


def _id_of(key: ApiKey) -> str:
    return f"{APIS[key].group}-{api_name(key)}"
