"""Draws an application from a seed, takes it through a chaos run, and compares the verdict with its own account.

`python -m tests.chaos.accounts.generated DIRECTORY $(seq 0 99)` does so for many seeds, several at a time, and keeps
each run's account, output, history and report in the directory.
"""

import os
import pickle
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

from pykraft.chaos import remedies
from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.testing import ChaosReport, cluster
from pykraft.testing.chaos.application import Application
from pykraft.testing.chaos.input_template import InputTemplate
from pykraft.testing.chaos.options import ChaosOptions
from pykraft.testing.client_report import client_report
from pykraft.testing.cluster_handle import described_groups, faults_of

HERE = Path(__file__).parent
AT_ONCE = 8
LIBRARIES = ("confluent", "aiokafka", "java", "kafkajs", "kafka-go")
OF_PYTHON_LIBRARIES = ("drops-on-revoke", "commits-by-timer", "begins-at-end")
FLAWS = {
    "producer": ("acks-1", "no-idempotence", "gives-up", "resends", "stops"),
    "consumer": ("commits-first", "dies", "drops", "repeats", *OF_PYTHON_LIBRARIES),
    "transform": ("commits-first", "dies", "drops", "repeats", "acks-1", "gives-up", *OF_PYTHON_LIBRARIES),
}
REMEDIES = {
    "acks-1": (remedies.ACKS_ALL, remedies.IDEMPOTENCE),  # Clients have no idempotence without acks=all.
    "no-idempotence": (remedies.IDEMPOTENCE,),
    "gives-up": (remedies.RETRY,),
    "resends": (remedies.AWAIT_SEND,),
    "stops": (remedies.RETRY, remedies.KEEP_SENDING),
    "commits-first": (remedies.COMMIT_LAST, remedies.END_IN_TIME),
    "commits-by-timer": (remedies.COMMIT_LAST, remedies.END_IN_TIME),  # Both begin with the same advice.
    "dies": ("keep polling",),
    "drops": (remedies.SEARCH_LOG,),
    "drops-on-revoke": (remedies.FINISH_ON_REVOKE,),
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
        return cls(seed, libraries[seed % len(libraries)], shape, flaw, oddity, instances)


class Outcome(NamedTuple):
    """`harm` has the kinds that the account shows, and `possible` those that it leaves open."""

    case: Case
    harm: set
    report: ChaosReport
    possible: set

    @property
    def found(self):
        return {each.kind for each in self.report.findings}

    @property
    def mistakes(self):
        """Findings without such harm, and harm that passed in a run without a finding."""
        passed = set() if self.found else {each.kind for each in self.report.checks if each.result == "passed"}
        false = self.found - self.harm - self.possible
        return [*(f"false {each}" for each in false), *(f"passed {each}" for each in self.harm & passed)]

    @property
    def lacks_remedy(self):
        """Whether a flaw has done harm, and no finding names its remedy."""
        advice = " ".join(finding.advice or "" for finding in self.report.findings)
        right = REMEDIES.get(self.case.flaw, ())
        return bool(self.harm and right) and not any(remedy in advice for remedy in right)

    def __str__(self):
        remarks = filter(None, [*self.mistakes, self.lacks_remedy and "lacks the remedy", self.report.no_verdict])
        case = " ".join(map(str, self.case))
        return "; ".join([f"{case}: harm {sorted(self.harm)}, found {sorted(self.found)}", *remarks])


def library_words(library, directory):
    """Install a library in a directory unless it is there, and return the words that name it to the application."""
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


def harm_of(case, options, directory, orders, invoices):
    """Return the kinds of harm, from the application's account, its database, and the values in the two topics."""
    account = defaultdict(Counter)
    is_dead = {}
    for event, value in map(str.split, (directory / "account.log").read_text().splitlines()):
        account[event][value] += 1
        if event in ("started", "died"):
            is_dead[value] = event == "died"
    output = Counter(rows(directory)) if case.shape == "consumer" else invoices
    due = Counter({each: count if each == "alive" else 1 for each, count in account["meant"].items()})
    harm = {
        "lost": account["acknowledged"] - invoices,
        "duplicated": invoices - account["meant"],
        "abandoned": account["failed"] & (due - invoices),
        "stalled": any(is_dead.values()),
        "skipped": case.flaw == "begins-at-end" and orders - account["received"],
        "missing": orders - output,
        "repeated": options.exactly_once and any(output[each] > 1 for each in orders),
    }
    return {kind for kind, each in harm.items() if each}


def possible_harm(case, directory, invoices):
    """Return the kinds of harm that the application may have done, although its account cannot prove them."""
    events = [line.split() for line in (directory / "account.log").read_text().splitlines()]
    acknowledged = Counter(value for event, value in events if event == "acknowledged")
    commits = defaultdict(list)
    for partition, offset in (value.split(":") for event, value in events if event == "committed"):
        commits[partition].append(int(offset))
    possible = {
        # The further copy is that of a retry, or that of a send whose result a kill has hidden.
        "duplicated": case.flaw in ("acks-1", "no-idempotence") and invoices - acknowledged,
        # An instance has committed its old offset of a partition that had moved.
        "stalled": any(offsets[-1] < max(offsets) for offsets in commits.values()),
    }
    return {kind for kind, each in possible.items() if each}


def run(case, directory, words, settings=(), **changes):
    """Return the outcome of a case. `settings` are the cluster's, and `changes` are options of the run."""
    is_service, is_consumer = case.shape != "producer", case.shape == "consumer"
    options = ChaosOptions(**{
        "seed": case.seed, "schedule": None, "duration_s": 12, "allow": (), "recreate_topics": False, "catch_up_s": 45,
        "start_timeout_s": 120, "strict": True, "input": "orders" if is_service else None,
        "template": InputTemplate(), "instances": case.instances,
        "output_topic": "invoices" if case.shape == "transform" else None, "output_command": None,
        "output": partial(rows, directory) if is_consumer else None,
        "exactly_once": is_consumer or case.flaw == "repeats",
        "restarts": (1 + case.seed % 2) * (is_service and case.flaw != "dies"), **changes,
    })  # fmt: skip
    directory.mkdir()
    in_directory = ["sh", "-c", 'cd "$0" && exec "$@" 2>>errors.log', str(directory)]
    command = [*in_directory, sys.executable, str(HERE / "application.py"), *case[2:5], *words]
    with cluster(min_insync_replicas=2, **dict(settings)) as c:
        for topic in ("orders", "invoices"):
            c.create_topic(topic, 3, 3)
        application = Application(command, {"bootstrap_servers": c.bootstrap_servers}, None, case.instances)
        driver = faults_of(c).chaos_driver(options, application)
        driver.begin()
        try:
            application.start()
            while not driver.done.wait(0.5) and application.exited is None:
                pass
        finally:
            crash = application.exited and "the application failed"
            report = driver.finish(crash, driver.recorder.now_s() if crash else None, directory)
        requests = client_report(c.journal.after(0)[-2000:], described_groups(c), is_complete=False)
        topics = [Counter(each.value.decode() for each in c.records(topic)) for topic in ("orders", "invoices")]
    (directory / "history.pickle").write_bytes(pickle.dumps(driver.history))
    (directory / "report.txt").write_text("\n".join(map(str, [report, *report.faults, requests, *topics, ""])))
    orders, invoices = topics
    harm = harm_of(case, options, directory, orders, invoices) | ({"crashed"} if crash else set())
    return Outcome(case, harm, report, possible_harm(case, directory, invoices))


def outcomes(directory, seeds):
    """Yield the outcomes of some seeds as they come. Java's runs go one at a time, to spare the processor."""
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
        yield from (each.result() for each in as_completed(runs))


if __name__ == "__main__":
    for outcome in outcomes(Path(sys.argv[1]).absolute(), map(int, sys.argv[2:])):
        sys.stdout.write(f"{outcome}\n")
        sys.stdout.flush()
