"""Compares a Kafka-compatible endpoint with the reference cluster, prints the results and writes the reports."""

import shlex
from collections.abc import Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from threading import Event
from typing import Final

from pykraft.common import real_time
from pykraft.conformance import report
from pykraft.conformance.causes import causes
from pykraft.conformance.endpoint.apis import APIS, CONNECTION_GROUP, GROUPS
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.connection import UnreachableError
from pykraft.conformance.endpoint.discovery import Target, TargetError
from pykraft.conformance.endpoint.findings import ID
from pykraft.conformance.endpoint.fixed_cases import CASES, FixedCase
from pykraft.conformance.endpoint.generator.themes import THEMES, Theme
from pykraft.conformance.endpoint.results import Results
from pykraft.conformance.endpoint.search import ROUNDS, WORKERS, Search
from pykraft.conformance.endpoint.terminal import report_lines
from pykraft.conformance.endpoint.trial import FailedError, SkippedError, Tried, try_case
from pykraft.conformance.endpoint.workers import Workers
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import Result
from pykraft.conformance.runner import SelectionError
from pykraft.conformance.suite import SUITE_ERROR, Output, exit_code
from pykraft.conformance.terminal import Status
from pykraft.core.controller.releases import Release
from pykraft.journal.text import utc
from pykraft.protocol.api import api_name

INTERRUPTED: Final = "The run was interrupted, so it may have missed differences."


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of an endpoint comparison: what to test, and for how long. Raises SelectionError.

    `cases` and `skipped` have ids of case groups or of single differences. Without `duration_s`, only the request
    sequences of `seed` are run.
    """

    seed: int
    settle_s: float
    duration_s: float | None = None
    release: Release | None = None
    cases: Sequence[str] = ()
    skipped: Sequence[str] = ()
    is_strict: bool = False

    def __post_init__(self) -> None:
        _require_ids({*self.cases, *self.skipped} - GROUPS.keys())
        if not self.groups:
            raise SelectionError("--case and --skip leave nothing to compare")

    @property
    def groups(self) -> set[str]:
        """The ids of the selected groups of cases, such as E-TOP."""
        return {each for each in GROUPS if any(case.startswith(each) for case in self.cases or [each])} - {
            *self.skipped
        }

    @property
    def themes(self) -> list[Theme]:
        """The kinds of request sequences to generate for the selected groups of cases.

        A kind is left out if --skip excludes the main group that it tests.
        """
        useful = (each for each in THEMES if not self.groups.isdisjoint(each.groups.split()))
        return [each for each in useful if not each.groups.startswith(tuple(self.skipped))]

    def includes(self, id_: str, *wider_ids: str) -> bool:
        """Return whether --case and --skip select a case. They can match its id, its group, or a more general id."""
        names = {id_, *wider_ids, id_.rpartition("-")[0]}
        return (not self.cases or not names.isdisjoint(self.cases)) and names.isdisjoint(self.skipped)


def _require_ids(ids: Collection[str]) -> None:
    for each in sorted(ids):
        if not (found := ID.fullmatch(each)) or found[1] not in GROUPS:
            raise SelectionError(f"{each} is not the id of a cause; the groups are {', '.join(GROUPS)}")


def run_endpoint(target: Target, plan: Plan, output: Output, arguments: Sequence[str], interrupted: Event) -> int:
    """Compare an endpoint with pykraft's reference cluster, print the results, and return the exit code.

    `arguments` are the command-line arguments to repeat in the printed rerun commands. The run ends early
    once `interrupted` is set. Raises PykraftError, OSError.
    """
    output.check_files()
    known = KnownFailures()
    if output.known_failures is not None:
        known = KnownFailures.of_file(output.known_failures, rewrite=output.rewrite_known)
        _require_ids(known.listed)
    with ExitStack() as stack:
        run = _Run(Clusters(target, plan.release, stack), plan, arguments, output.status, interrupted)
        run.search()
    run_report = run.report(known)
    output.publish(run_report, report_lines(run_report, verbose=output.verbose))
    if run.is_interrupted:
        return SUITE_ERROR
    if output.rewrite_known and output.known_failures is not None and run.outage is None:
        known.listed = {id_: note for id_, note in known.listed.items() if not run.has_looked_for(id_)}
        known.ran |= run.results.compared_ids
        known.write(output.known_failures, run_report.cases)
    code, missed = exit_code(run_report), plan.groups - run.compared_groups
    has_compared_requests = bool(plan.groups - missed - {CONNECTION_GROUP})
    if not plan.cases and has_compared_requests:
        missed &= run.offered_groups
    if not code and missed:
        raise TargetError(
            f'nothing of {", ".join(sorted(missed))} could be compared: the lines "Not compared" say why.'
            " To test the rest, leave out each of these groups with --skip"
        )
    return code


class _Run:
    def __init__(
        self, clusters: Clusters, plan: Plan, arguments: Sequence[str], status: Status, interrupted: Event
    ) -> None:
        self.is_interrupted = False
        self.outage: UnreachableError | None = None
        self._clusters, self._plan, self._arguments, self._status = clusters, plan, arguments, status
        self._interrupted = interrupted
        self._search = Search(clusters, plan.themes, plan.includes, plan.settle_s, self._announce)
        self.results = Results(self._search.tally, clusters, is_strict=plan.is_strict)
        self._tried: set[str] = set()
        self._has_settings = bool(clusters.target.settings)
        self._began_ms, self._begun_s = real_time.time_ms(), real_time.monotonic()

    def search(self) -> None:
        """Probe the target and compare its responses, recording whether it became unreachable or the user interrupted.

        Requests are sent only from worker threads, so Ctrl-C cannot abort a request or a clean-up halfway.
        """
        with ThreadPoolExecutor(WORKERS, "pykraft endpoint") as pool:
            workers = Workers(pool, self._show)
            try:
                list(workers.map(self._search.prepare, [self._plan.skipped], "trying out topics and coordinators"))
                self._run_rounds(workers)
            except UnreachableError as error:
                self.outage = error
            except KeyboardInterrupt:
                self.is_interrupted = True
                self._status.say(f"Interrupted: removing the topics and groups of {self._clusters.prefix}*")
            finally:
                self._clusters.target.endpoint.stop.set()
                self._status.clear()

    def _show(self, status: str) -> None:
        """Show the progress, or raise KeyboardInterrupt if that was requested. No finding is half noted here."""
        if self._interrupted.is_set():
            raise KeyboardInterrupt
        self._status.show(status)

    def _announce(self, id_: str, title: str) -> None:
        self._status.say(f"{id_} found: {title}")

    def _run_rounds(self, workers: Workers) -> None:
        plan = self._plan
        for seed in [plan.seed] if plan.duration_s is None else count(plan.seed):
            for number in range(len(ROUNDS)):
                self._search.run_round(workers, seed, number)
                if (seed, number) == (plan.seed, 0):
                    self._run_fixed_cases(workers)
                is_late = plan.duration_s is not None and real_time.monotonic() - self._begun_s >= plan.duration_s
                is_decided = bool(plan.cases) and self._search.tally.causes.keys() | self._tried >= set(plan.cases)
                if is_late or is_decided or not plan.themes:
                    return

    def _run_fixed_cases(self, workers: Workers) -> None:
        usable = self._search.offered.keys() - self._search.tally.broken

        def run(case: FixedCase) -> Tried:
            if lacking := [api_name(key) for key in (*case.needs, *case.set_up) if key not in usable]:
                return Tried(SkippedError(f"it needs a working {lacking[0]}"))
            return try_case(self._clusters, case.run)

        selected = [case for case in CASES if self._plan.includes(case.id)]
        outcomes = workers.map(run, selected, "fixed case {number} of {count}")
        for case, tried in zip(selected, outcomes, strict=True):
            self.results.add_fixed(case, tried)
            if isinstance(tried.problem, FailedError):
                self._announce(case.id, f"{case.subject} fails")
            if not isinstance(tried.problem, SkippedError):
                self._tried.add(case.id)

    @property
    def compared_groups(self) -> set[str]:
        """The ids of the case groups, such as E-TXN, that this run has tested.

        A group is left out if the initial probes found that the target's ACLs deny one of its APIs.
        """
        groups = {APIS[key].group for key in self._search.tally.compared} - self._clusters.target.denied
        return groups | {CONNECTION_GROUP} if any(id_.startswith(CONNECTION_GROUP) for id_ in self._tried) else groups

    @property
    def offered_groups(self) -> set[str]:
        """The groups of cases whose APIs the target offers, including those that its ACLs deny."""
        usable = (each for each in self._plan.themes if self._search.offered.keys() >= set(each.needs))
        own = {api.group for key, api in APIS.items() if key in self._search.offered}
        return {each.groups.split()[0] for each in usable} & own | self._clusters.target.denied

    def has_looked_for(self, id_: str) -> bool:
        """Return whether the run has finished and has tested for the failure with this id."""
        is_whole = self.outage is None and not self.is_interrupted
        if any(case.id == id_ for case in CASES):
            return is_whole and id_ in self._tried
        is_selected = self._plan.includes(id_) and id_ not in self._search.tally.undecided
        return is_whole and is_selected and id_.rpartition("-")[0] in self.compared_groups

    def _command(self, *words: str) -> str:
        skips = (word for each in self._plan.skipped for word in ("--skip", each))
        return shlex.join(["pykraft", "conformance", "endpoint", *self._arguments, *skips, *words])

    def report(self, known: KnownFailures) -> report.Report:
        plan, target, tally = self._plan, self._clusters.target, self._search.tally
        found = self.results.cases(is_interrupted=self.is_interrupted)
        cases = [case for case in found if case.id in tally.causes or plan.includes(case.id)]
        for case in (case for case in cases if case.rows):
            case.rerun = self._command("--seed", str(tally.seeds.get(case.id, plan.seed)), "--case", case.id)
            known.apply(case, tally.causes[case.id].symptom.wider_ids if case.id in tally.causes else ())
            if case.verdict is report.Verdict.KNOWN and case.title.startswith(case.reason or ""):
                case.reason = case.title  # Keep a user's note, but replace a general title with the specific one.
        for case in (case for case in cases if case.missing):
            known.apply(case)
            if case.verdict is report.Verdict.FAIL:
                case.title = f"{case.missing[0]} is no longer offered"
        if self.outage is not None:
            cases.insert(0, self.results.outage(self.outage))
        if self.is_interrupted:
            cases.append(report.interruption(INTERRUPTED))
        arguments = [
            "--seed",
            str(plan.seed),
            *([] if plan.duration_s is None else ["--duration", f"{plan.duration_s:g}"]),
        ]
        arguments += (word for case in plan.cases for word in ("--case", case))
        facts = report.Target(
            "endpoint",
            None,
            str(target.address),
            target.endpoint.cluster_id,
            None,
            str(self._clusters.release),
            None,
            dict(target.listed),
        )
        options = {
            "strict": plan.is_strict,
            "seed": plan.seed,
            "duration": plan.duration_s,
            "prefix": self._clusters.prefix,
            "brokers": len(target.endpoint.brokers),
            "generated": tally.generated,
        }
        return report.Report(
            suite=report.SUITE,
            time=utc(self._began_ms),
            command=self._command(*arguments),
            target=facts,
            options=options,
            seconds=round(real_time.monotonic() - self._begun_s, 3),
            summary=report.summary(cases),
            groups={**GROUPS, **report.RUN_GROUP} if self.is_interrupted else GROUPS,
            cases=cases,
            abilities=[] if self.is_interrupted else list(self.results.abilities(cases)),
            causes=causes(cases),
            coverage=list(self.results.coverage()),
            notes=list(self._notes(known, cases)),
        )

    def _notes(self, known: KnownFailures, cases: Sequence[Result]) -> Iterator[str]:
        tally, clusters = self._search.tally, self._clusters
        if self.is_interrupted:
            yield INTERRUPTED
        if not self._has_settings:
            yield "DescribeConfigs gave none of the target's broker settings, so the reference has Kafka's defaults."
        if left_out := tally.generated - sum(each.total() for each in tally.compared.values()):
            yield (
                f"{left_out} of {tally.generated} requests were not sent, because an earlier response differed from"
                " Kafka's or an API is missing. After a fix, they may show further failures."
            )
        for title in tally.unrepeated.values():
            yield f"This difference did not repeat, and is not counted: {title}."
        if others := ", ".join(sorted(tally.unselected)):
            yield f"These differences were seen, but --case or --skip leaves them out: {others}."
        seen = {case.id for case in cases if case.rows}
        for listed in sorted(known.listed):
            if parts := sorted(id_ for id_, cause in tally.causes.items() if listed in cause.symptom.wider_ids):
                seen.add(listed)
                yield f"The known failure {listed} covers {', '.join(parts)}. --rewrite-known lists these finer ids."
        if gone := sorted(id_ for id_ in known.listed.keys() - seen if self.has_looked_for(id_)):
            yield f"These known failures were not seen, and --rewrite-known removes them: {', '.join(gone)}."
        if clusters.left:
            yield f"The target may still have {' and '.join(sorted(clusters.left))} named {clusters.prefix}*."
