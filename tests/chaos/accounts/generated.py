"""Runs a randomly chosen application under faults, and checks the chaos verdict against the application's log.

`python -m tests.chaos.accounts.generated DIRECTORY $(seq 0 99)` runs many seeds, several at a time, and keeps each
run's application log, output, history and report in DIRECTORY.
"""

import os
import pickle
import re
import shutil
import sqlite3
import subprocess
import sys
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor, as_completed
from contextlib import closing
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from random import Random
from typing import NamedTuple

from confluent_kafka import Producer

from pykraft.chaos import remedies
from pykraft.chaos.faults import MoveLeader
from pykraft.chaos.schedule import Schedule, Step
from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.testing import ChaosReport, cluster
from pykraft.testing.clusters.chaos.application import Application
from pykraft.testing.clusters.chaos.input_template import InputTemplate
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.client_calls import faults_of
from pykraft.testing.clusters.cluster_handle import described_groups
from pykraft.testing.plugin.client_report import client_report

HERE = Path(__file__).parent
AT_ONCE = min(8, 2 * (os.cpu_count() or 1))
LIBRARIES = ("confluent", "aiokafka", "java", "kafkajs", "kafka-go")
OF_PYTHON_LIBRARIES = ("drops-on-revoke", "commits-by-timer", "begins-at-end")
WITHOUT_IDEMPOTENCE = ("acks-1", "no-idempotence", "gives-up", "stops", "pipelines")
FLAWS = {
    "producer": ("acks-1", "no-idempotence", "gives-up", "resends", "stops"),
    "consumer": ("commits-first", "dies", "drops", "repeats", *OF_PYTHON_LIBRARIES),
    "transform": ("commits-first", "dies", "drops", "repeats", "acks-1", "gives-up", *OF_PYTHON_LIBRARIES),
}
SERVICES = (
    ("changelog", "none", "none"),
    ("changelog", "dies", "none"),
    ("pool", "none", "none"),
    ("pool", "commits-by-timer", "none"),
    ("transactions", "crashes", "none"),
    ("transactions", "none", "restart-loop"),
)
"""Variants of services.py, each as (kind of service, bug, unusual but correct behaviour)."""
END_OF_INPUT = (
    ("filter", "hangs-late", "none"),
    ("filter", "none", "rare-commits"),
    ("dead-letter", "none", "none"),
    ("batches", "none", "none"),
    ("filter", "hangs-late", "rare-commits"),
    ("dead-letter", "hangs-late", "no-commits"),
    ("batches", "hangs-late", "none"),
    ("batches", "none", "no-commits"),
    ("dead-letter", "hangs-late", "none"),
    ("filter", "none", "none"),
    ("flushes", "hangs-late", "none"),
    ("flushes", "none", "only-at-end"),
    ("flushes", "none", "long-pauses"),
)
"""Variants of services.py whose last input records may get no output or no commit.

Each is (kind of service, bug, unusual but correct behaviour).
"""
OUTPUT_TOPICS = {"producer": None, "consumer": None, "filter": None, "dead-letter": ["invoices", "rejected"]}
UNDECIDABLE = ("commits no offsets", "rarer than --catch-up", "behind a filter")
"""Phrases with which a chaos report may explain why it could not check for stalls.

A hung service may pass its chaos run only if the report gives one of these reasons.
"""
PAUSE_S = 60
LONG_PAUSES = {
    "seed": None,
    "schedule": Schedule("after a pause", "", PAUSE_S + 8, (Step(PAUSE_S + 5, MoveLeader(topic="orders")),)),
    "duration_s": None,
    "catch_up_s": PAUSE_S / 4,
    "restarts": 0,
}
"""Chaos run options that let a service with a commit interval of PAUSE_S commit twice before the first fault."""
RESTART_LOOP = ["sh", "-c", 'until "$@"; do sleep 1; done', "sh"]
REMEDIES = {
    "acks-1": (remedies.ACKS_ALL, remedies.IDEMPOTENCE),  # Clients have no idempotence without acks=all.
    "no-idempotence": (remedies.IDEMPOTENCE,),
    "pipelines": (remedies.IDEMPOTENCE,),
    "gives-up": (remedies.RETRY, remedies.COMMIT_LAST),  # No broker may have read the failed write.
    "resends": (remedies.AWAIT_SEND,),
    "stops": (remedies.RETRY, remedies.KEEP_SENDING),
    "commits-first": (remedies.COMMIT_LAST,),
    "commits-by-timer": (remedies.COMMIT_LAST,),
    "crashes": (remedies.RESTART_LOOP,),
    "hangs-late": ("keep polling",),
    "dies": ("keep polling",),
    "drops": (remedies.COMMIT_LAST, remedies.SEARCH_LOG),
    "drops-on-revoke": (remedies.COMMIT_LAST, remedies.SEARCH_LOG),
    "begins-at-end": (remedies.EARLIEST,),
    "repeats": (remedies.ATOMIC_RESULT,),
}
ODDITIES = {
    "producer": ("heartbeats", "new-producers", "slow"),
    "consumer": ("rare-commits", "slow"),
    "transform": ("heartbeats", "new-producers", "rare-commits", "slow"),
}


class Case(NamedTuple):
    seed: int
    library: str
    shape: str
    flaw: str
    oddity: str
    instances: int = 1

    @classmethod
    def of(cls, seed):
        random, shape = Random(seed), [*FLAWS][seed % len(FLAWS)]
        flaw = random.choice(FLAWS[shape]) if random.random() < 0.6 else "none"
        libraries = LIBRARIES[:2] if flaw in OF_PYTHON_LIBRARIES else LIBRARIES
        oddity = random.choice(ODDITIES[shape])
        instances = 1 if shape == "producer" else random.choice((1, 2))
        if seed % 4 == 0:
            shape, flaw, oddity = SERVICES[seed // 4 % len(SERVICES)]
            return cls(seed, "confluent", shape, flaw, oddity, 2 if shape == "transactions" else instances)
        if seed % 4 == 2:
            return cls(seed, "confluent", *END_OF_INPUT[seed // 4 % len(END_OF_INPUT)])
        return cls(seed, libraries[seed % len(libraries)], shape, flaw, oddity, instances)


class Outcome(NamedTuple):
    """A chaos report, together with what really went wrong according to the application's own log.

    `harm` has the kinds of finding that the log proves, and `possible` the kinds that it cannot rule out. `needed` maps
    each piece of advice to whether the application has the bug that the advice addresses.
    """

    case: Case
    harm: set
    report: ChaosReport
    possible: set
    needed: dict

    @property
    def found(self):
        return {each.kind for each in self.report.findings}

    @property
    def mistakes(self):
        """The report's errors, such as false findings, wrong remedies, and checks that passed despite real harm."""
        passed = {each.kind for each in self.report.checks if each.result == "passed"}
        unseen = passed & {"stalled"} if self.case.oddity in ("only-at-end", "long-pauses") else ()
        false = self.found - self.harm - self.possible
        return [
            *(f"false {kind}" for kind in false),
            *(f"false remedy: {remedy}" for remedy in self.false_remedies),
            *(f"passed {kind}" for kind in self.harm & passed),
            *(f"passed {kind} without a sign of work" for kind in unseen),
            *(["excused a hang"] if self.excuses_a_hang else []),
        ]

    @property
    def excuses_a_hang(self):
        """Whether the service hung but passed the chaos run, without one of the accepted reasons in UNDECIDABLE."""
        if "stalled" not in self.harm or self.report.figures.inputs is None or self.found or self.report.no_verdict:
            return False
        [reason] = (check.reason or "" for check in self.report.checks if check.kind == "stalled")
        return not any(words in reason for words in UNDECIDABLE)

    @property
    def false_remedies(self):
        """The advice in the report that the application's log contradicts.

        Advice about missing records also counts as false if the log does not confirm it.
        """
        advised = (finding for finding in self.report.findings if finding.advice)
        return {finding.advice for finding in advised if not self.needed.get(finding.advice, finding.kind != "missing")}

    @property
    def lacks_remedy(self):
        """Whether the application's flaw has caused a problem, but no finding gives the advice that fixes it."""
        advice = " ".join(finding.advice or "" for finding in self.report.findings)
        right = REMEDIES.get(self.case.flaw, ())
        if self.case.flaw == "gives-up" and self.harm == {"duplicated"}:  # This flaw also turns idempotence off.
            right = REMEDIES["no-idempotence"]
        if self.case.flaw == "repeats" and "repeated" not in self.harm:  # This flaw causes no other harm.
            return False
        return bool(self.harm and right) and not any(remedy in advice for remedy in right)

    def __str__(self):
        remarks = filter(None, [*self.mistakes, self.lacks_remedy and "lacks the remedy", self.report.no_verdict])
        case = " ".join(map(str, self.case))
        return "; ".join([f"{case}: harm {sorted(self.harm)}, found {sorted(self.found)}", *remarks])


def library_words(library, directory):
    """Install a client library in `directory` if needed, and return the arguments that make application.py use it."""
    place = directory / library
    if library == "java":
        version, libraries = jars.DEFAULT_VERSION, jars.ensure()
        path = f"{libraries}{os.pathsep}{jars.compile_sources(version, HERE / 'java', libraries)}"
        options = {"class_path": path, "heap_mb": 64, "log_level": "ERROR", "log_target": "System.err"}
        return jvm_command(version, place, "Client", [], **options)
    if library == "kafkajs":
        if not place.exists():
            install = ["npm", "install", "--silent", "--ignore-scripts", "--prefix", place, "kafkajs@2.2.4"]
            subprocess.run(install, check=True)
        return ["node", shutil.copy(HERE / "client.js", place)]
    if library == "kafka-go":
        if not place.exists():
            shutil.copytree(HERE / "go", place)
            for words in ("mod init client", "get github.com/segmentio/kafka-go@v0.4.47", "build -mod=mod"):
                subprocess.run(["go", *words.split()], cwd=place, check=True)
        return [str(place / "client")]
    return [library]


def rows(directory):
    with closing(sqlite3.connect(directory / "orders.db", timeout=60)) as database:
        return [each for (each,) in database.execute("select id from orders")]


def events_in(directory):
    return [line.split() for line in (directory / "account.log").read_text().splitlines()]


def needed_remedies(case, directory):
    events = {event for event, _ in events_in(directory)}
    goes_on_without_result = bool(events & {"dropped", "failed"})
    lacks_idempotence = case.library == "kafka-go" or case.flaw in WITHOUT_IDEMPOTENCE
    return {
        remedies.ACKS_ALL: case.flaw == "acks-1",
        remedies.IDEMPOTENCE: lacks_idempotence,
        remedies.RETRY: "failed" in events,
        remedies.AWAIT_SEND: "resent" in events,
        remedies.EARLIEST: case.flaw == "begins-at-end",
        remedies.COMMIT_LAST: goes_on_without_result or case.flaw in ("commits-first", "commits-by-timer"),
        remedies.SEARCH_LOG: goes_on_without_result,
        remedies.GO_ON: "died" in events,
        remedies.KEEP_SENDING: "died" in events,
        remedies.ATOMIC_RESULT: case.flaw == "repeats",
    }


def harm_of(case, options, directory, orders, invoices, rejected):
    """Return the kinds of problem, such as `lost` or `duplicated`, that really occurred in a chaos run.

    The evidence is the application's own log, its database and the contents of the topics.
    """
    account = defaultdict(Counter)
    is_dead = {}
    for event, value in events_in(directory):
        account[event][value] += 1
        if event in ("started", "died"):
            is_dead[value] = event == "died"
    output = Counter(rows(directory)) if case.shape == "consumer" else invoices + rejected
    due = Counter({each: count if each == "alive" else 1 for each, count in account["meant"].items()})
    if case.flaw == "crashes":  # Its successor would process the orders that it has not committed.
        orders &= account["acknowledged"]
    positions = {value: position for position, value in enumerate(invoices)}
    harm = {
        "lost": account["acknowledged"] - invoices,
        "duplicated": invoices - account["meant"],
        "reordered": any(positions.get(f"draft-{value}", -1) > position for value, position in positions.items()),
        "abandoned": account["failed"] & (due - invoices),
        "stalled": any(is_dead.values()),
        "skipped": case.flaw == "begins-at-end" and orders - account["received"],
        "missing": options.has_output and orders - output,
        "repeated": options.exactly_once and any(output[each] > 1 for each in orders),
    }
    return {kind for kind, each in harm.items() if each}


def is_stuck_at_a_former_leader(directory, last_orders):
    """Return whether aiokafka got a not-leader error from ListOffsets for a partition that it did not read to the end.

    If a partition has no committed offset, aiokafka retries the former leader until its metadata is five minutes old.
    """
    errors = (directory / "errors.log").read_text()
    failing = re.findall(r"Failed fetch offsets .* NotLeaderForPartitionError: .*'orders', partition=(\d+)", errors)
    received = {value for event, value in events_in(directory) if event == "received"}
    return any(str(partition) in failing and order not in received for partition, order in last_orders.items())


def possible_harm(case, directory, invoices, last_orders):
    """Return the kinds of finding that may be true, although the application's own log cannot prove them."""
    events = events_in(directory)
    acknowledged = Counter(value for event, value in events if event == "acknowledged")
    commits = defaultdict(list)
    for partition, offset in (value.split(":") for event, value in events if event == "committed"):
        commits[partition].append(int(offset))
    # An instance has committed its old offset of a partition that had moved.
    has_moved_back = any(offsets[-1] < max(offsets) for offsets in commits.values())
    possible = {
        # The further copy is that of a retry, or that of a send whose result a kill has hidden.
        "duplicated": case.flaw in ("acks-1", "no-idempotence") and invoices - acknowledged,
        "stalled": has_moved_back or is_stuck_at_a_former_leader(directory, last_orders),
    }
    return {kind for kind, each in possible.items() if each}


def command_of(case, words):
    script = "application.py" if case.shape in FLAWS else "services.py"
    supervisor = RESTART_LOOP if case.oddity == "restart-loop" else []
    if case.oddity == "long-pauses":
        supervisor = ["env", f"PAUSE_S={PAUSE_S}"]
    return [*supervisor, sys.executable, str(HERE / script), case.shape, case.flaw, case.oddity, *words]


def abort_open_transactions(c, case):
    """Abort any transaction that an application instance has left open, so that all committed output is readable.

    This initializes a producer with the instance's transactional id, as a restart would.
    """
    for instance in range(1, case.instances + 1):
        settings = {"transactional.id": f"billing-{instance}", "log_level": 0}
        Producer(c.client_settings("librdkafka") | settings).init_transactions(120)


def run(case, directory, words, settings=(), **changes):
    """Run the test application that `case` describes under chaos faults, on a new cluster.

    `words` are the arguments that select its client library. `settings` configure the cluster, and `changes` override
    chaos options.
    """
    is_service, is_consumer = case.shape != "producer", case.shape == "consumer"
    options = ChaosOptions(
        **{
            "seed": case.seed,
            "schedule": None,
            "duration_s": 12,
            "allow": (),
            "recreate_topics": False,
            "catch_up_s": 45,
            "start_timeout_s": 120,
            "strict": True,
            "input": "orders" if is_service else None,
            "template": InputTemplate(),
            "instances": case.instances,
            "output_topic": OUTPUT_TOPICS.get(case.shape, "invoices"),
            "output_command": None,
            "output": partial(rows, directory) if is_consumer else None,
            "exactly_once": is_consumer or case.flaw == "repeats" or case.shape == "transactions",
            "restarts": (1 + case.seed % 2) * (is_service and case.flaw not in ("dies", "crashes", "hangs-late")),
            **(LONG_PAUSES if case.oddity == "long-pauses" else {}),
            **changes,
        }
    )
    directory.mkdir()
    in_directory = ["sh", "-c", 'cd "$0" && exec "$@" 2>>errors.log', str(directory)]
    command = [*in_directory, *command_of(case, words)]
    with cluster(min_insync_replicas=2, **dict(settings)) as c:
        for topic in ("orders", "invoices"):
            c.create_topic(topic, 3, 3)
        if case.shape == "changelog":
            c.create_topic("changelog", 3, 3)
        if case.shape == "dead-letter":
            c.create_topic("rejected", 3, 3)
        application = Application(command, {"bootstrap_servers": c.bootstrap_servers}, None, case.instances)
        driver = faults_of(c).chaos_driver(options, application)
        driver.begin()
        try:
            application.start()
            while not driver.done.wait(0.2) and application.exited is None:
                has_input = is_service and driver.history.input.acknowledged
                if (
                    has_input
                    and driver.recorder.now_s() > driver.history.begun_s + driver.runner.schedule.duration_s - 1
                ):
                    (directory / "healing").touch()
        finally:
            crash = application.exited and "the application failed"
            report = driver.finish(crash, driver.recorder.now_s() if crash else None, directory)
        requests = client_report(c.journal.after(0)[-2000:], described_groups(c), is_complete=False)
        if case.shape == "transactions":
            abort_open_transactions(c, case)
        topics = [Counter(each.value.decode() for each in c.records(topic)) for topic in ("orders", "invoices")]
        rejected = Counter()
        if case.shape == "dead-letter":
            rejected.update(record.value.decode() for record in c.records("rejected"))
        last_orders = {record.partition: record.value.decode() for record in c.records("orders")}
    (directory / "history.pickle").write_bytes(pickle.dumps(driver.history))
    (directory / "report.txt").write_text("\n".join(map(str, [report, *report.faults, requests, *topics, ""])))
    orders, invoices = topics
    if written := driver.history.input:
        orders -= Counter(written.tokens.text(record.number) for record in written.further)
    harm = harm_of(case, options, directory, orders, invoices, rejected) | ({"crashed"} if crash else set())
    possible = possible_harm(case, directory, invoices, last_orders)
    return Outcome(case, harm, report, possible, needed_remedies(case, directory))


def outcomes(directory, seeds):
    """Run the seeds in parallel, and yield each outcome when it is ready. Java clients run one at a time to
    save CPU.
    """
    cases = [Case.of(each) for each in seeds]
    words = {library: library_words(library, directory) for library in {each.library for each in cases}}
    with (
        ProcessPoolExecutor(AT_ONCE, get_context("spawn")) as light,
        ProcessPoolExecutor(1, get_context("spawn")) as java,
    ):
        runs = [
            (java if each.library == "java" else light).submit(
                run, each, directory / str(each.seed), words[each.library]
            )
            for each in cases
        ]
        try:
            yield from (each.result() for each in as_completed(runs))
        finally:  # After an error or Ctrl-C, the executors would still run all remaining seeds.
            for each in runs:
                each.cancel()


if __name__ == "__main__":
    for outcome in outcomes(Path(sys.argv[1]).absolute(), map(int, sys.argv[2:])):
        sys.stdout.write(f"{outcome}\n")
        sys.stdout.flush()
