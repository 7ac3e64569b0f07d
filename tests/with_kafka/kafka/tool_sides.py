"""Runs Kafka's tools against two clusters, with Kafka's controller and with pykraft, and compares the output."""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from difflib import unified_diff
from pathlib import Path
from typing import Final

from pykraft.lab import jars
from pykraft.lab.admin import AdminShell, ToolResult
from pykraft.lab.cluster import Lab, new_cluster_id

CONTROLLER_ID: Final = 3000
QUERIES: Final = frozenset({"--describe", "describe", "--list", "list", "list-endpoints"})
SETTLE_DEADLINE_S: Final = 60.0
"""How long a change may take to reach the brokers, which follow the log."""
SETTLE_POLL_S: Final = 0.1

TOOLS: Final = {
    "acls": "kafka.admin.AclCommand",
    "broker-api-versions": "kafka.admin.BrokerApiVersionsCommand",
    "client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
    "cluster": "org.apache.kafka.tools.ClusterTool",
    "configs": "kafka.admin.ConfigCommand",
    "consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "delegation-tokens": "org.apache.kafka.tools.DelegationTokenCommand",
    "delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "features": "org.apache.kafka.tools.FeatureCommand",
    "get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "groups": "org.apache.kafka.tools.GroupsCommand",
    "leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "storage": "kafka.tools.StorageTool",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "transactions": "org.apache.kafka.tools.TransactionsCommand",
}
"""The main classes, by the name of their script without `kafka-`."""
ELSEWHERE: Final[Mapping[str, Mapping[str, str]]] = {
    "3.6.2": {
        "consumer-groups": "kafka.admin.ConsumerGroupCommand",
        "get-offsets": "kafka.tools.GetOffsetShell",
        "leader-election": "kafka.admin.LeaderElectionCommand",
        "reassign-partitions": "kafka.admin.ReassignPartitionsCommand",
        "topics": "kafka.admin.TopicCommand",
    },
    "4.1.2": {
        "acls": "org.apache.kafka.tools.AclCommand",
        "broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    },
}
"""Overrides of the main classes in TOOLS, by Kafka release and tool name."""

_ID: Final = re.compile(r"(?<![\w.:/-])(?=[\w-]*[A-Z])[\w-]{22}(?![\w.-])")
_DRAWN: Final = (
    (re.compile(r"[A-Za-z0-9+/]{86}=="), "<hmac>"),  # First: a part of it, between + and /, may look like an id.
    (_ID, "<id>"),
    (re.compile(r"\b1[6-9]\d{11}\b *"), "<time> "),
    (re.compile(r"\b20\d\d-\d\d-\d\dT\d\d:\d\d"), "<date>"),
    (re.compile(r"Epoch: \d+"), "Epoch: <offset>"),
)
_OWN_WORDS: Final = (
    (re.compile(r"(Error while executing [a-z ]+ ?: ).*"), r"\1<reason>"),
    (re.compile(r"(\w+Exception: ).*"), r"\1<reason>"),
    (re.compile(r"((?:Could|Can) not \w+ \S+(?: to \d+)?\. ).*"), r"\1<reason>"),
)
"""Patterns that mask the error messages in a tool's output, because their text differs between the controllers."""


@dataclass
class ToolSide:
    """One of the two compared clusters. `places` fills placeholders such as `{broker}` in tool arguments."""

    places: dict[str, str]

    def argument(self, text: str) -> str:
        """Return a tool's argument with placeholders such as `{broker}` filled in for this cluster."""
        return re.sub(r"\{([a-z_]+)\}", lambda found: self.places.get(found[1], found[0]), text)

    def shown(self, result: ToolResult) -> str:
        """The tool's exit code and output, without random parts: addresses, ids, times."""
        text = f"exit {result.code}\n{result.stdout}\n--- stderr ---\n{result.stderr}"
        for word, place in sorted(self.places.items(), key=lambda item: -len(item[1])):
            for number, part in enumerate(place.split(",")):
                text = text.replace(part, f"<{word} {number}>")
        for pattern, sign in _DRAWN:
            text = pattern.sub(sign, text)
        return "\n".join(line.rstrip() for line in text.splitlines())


@dataclass
class ToolSides:
    """A cluster with Kafka's controller, a cluster with pykraft, and one JVM that runs Kafka's tools against both."""

    shell: AdminShell
    kafka: ToolSide
    pykraft: ToolSide
    version: str
    folder: Path

    def run(self, side: ToolSide, tool: str, *arguments: str) -> ToolResult:
        """Run a Kafka tool against one of the two clusters."""
        main = ELSEWHERE.get(self.version, {}).get(tool) or TOOLS[tool]
        return self.shell.run_tool(main, *map(side.argument, arguments))

    def file(self, name: str, text: str) -> str:
        """Write a file for the tools to read, and return its path."""
        path = self.folder / name
        path.write_text(text)
        return str(path)

    def same(
        self,
        tool: str,
        *arguments: str,
        code: int = 0,
        contains: Iterable[str] = (),
        without: Iterable[str] = (),
        refused: Iterable[str] = (),
        normal: Callable[[str], str] = lambda text: text,
        ordered: bool = True,
        settles: bool = False,
    ) -> str:
        """Run a Kafka tool against both clusters, assert that the output is the same, and return the output for Kafka.

        The tool must exit with `code`, and print every string in `contains` and none in `without`. Use `refused` when
        the controller rejects the command: the error messages may then differ, but must contain these strings. If
        `ordered` is false, the order of lines may differ.

        With `settles`, a read-only command is retried until it prints the expected text. Queries that must succeed are
        retried automatically, because a broker applies a change some time after the controller has acknowledged it.
        """
        settles = settles or (code == 0 and not refused and not QUERIES.isdisjoint(arguments))
        deadline = time.monotonic() + SETTLE_DEADLINE_S
        while True:
            problem, text = self._compare(
                tool, arguments, code, tuple(contains), tuple(without), tuple(refused), normal, ordered=ordered
            )
            if problem is None:
                return text
            if not settles or time.monotonic() > deadline:
                raise AssertionError(f"kafka-{tool} {' '.join(arguments)}: {problem}\n{text}")
            time.sleep(SETTLE_POLL_S)

    def _compare(
        self,
        tool: str,
        arguments: tuple[str, ...],
        code: int,
        contains: tuple[str, ...],
        without: tuple[str, ...],
        refused: tuple[str, ...],
        normal: Callable[[str], str],
        *,
        ordered: bool,
    ) -> tuple[str | None, str]:
        """Run a tool on both clusters once. Return the problem, or None, and the output or diff to show."""
        results = [self.run(side, tool, *arguments) for side in (self.kafka, self.pykraft)]
        theirs, ours = (
            normal(side.shown(result)) for side, result in zip((self.kafka, self.pykraft), results, strict=True)
        )
        if refused:
            for words in refused:
                if words not in theirs or words not in ours:
                    return f"no {words!r} in one of the reasons", f"{theirs}\n{ours}"
            theirs, ours = _without_reasons(theirs), _without_reasons(ours)
        if not ordered:
            theirs, ours = ("\n".join(sorted(map(str.strip, text.splitlines()))) for text in (theirs, ours))
        if theirs != ours:
            lines = unified_diff(theirs.splitlines(), ours.splitlines(), "Kafka", "pykraft", lineterm="", n=2)
            return "not the same", "\n".join(lines)
        if results[0].code != code:
            return f"ended with {results[0].code}", theirs
        for words in contains:
            if words not in theirs:
                return f"no {words!r}", theirs
        for words in without:
            if words in theirs:
                return f"{words!r} is in it", theirs
        return None, theirs


def _without_reasons(text: str) -> str:
    for pattern, sign in _OWN_WORDS:
        text = pattern.sub(sign, text)
    return text


@contextmanager
def tool_sides(folder: Path, version: str, release: str | None, broker_ids: tuple[int, ...]) -> Iterator[ToolSides]:
    """Run one cluster with Kafka's controller and one with pykraft, which emulates `release`."""
    jars.ensure(version)
    cluster_id = new_cluster_id()
    with ExitStack() as stack:
        sides = []
        labs = [stack.enter_context(Lab(folder / name, version, sasl=True)) for name in ("kafka", "pykraft")]
        for lab in labs:
            controller = (
                lab.kraft_controller(CONTROLLER_ID, cluster_id)
                if lab is labs[0]
                else lab.pykraft(CONTROLLER_ID, cluster_id=cluster_id, release=release)
            )
            voters = f"{CONTROLLER_ID}@{controller.address}"
            brokers = [
                lab.kraft_broker(number, cluster_id, voters, rack=f"rack-{number}", wait=False, extra=BROKER_SETTINGS)
                for number in broker_ids
            ]
            sides.append(
                ToolSide(
                    {
                        "controller": controller.address,
                        "broker": ",".join(broker.address for broker in brokers),
                        "sasl": ",".join(f"127.0.0.1:{broker.sasl_port}" for broker in brokers),
                        "folder": str(lab.folder),
                    }
                )
            )
        for lab in labs:
            for number in broker_ids:
                node = lab.nodes[f"broker-{number}"]
                node.process.wait_port(node.port)
        shell = stack.enter_context(AdminShell(folder, sides[0].places["broker"], version=version))
        yield ToolSides(shell, sides[0], sides[1], version, folder)


BROKER_SETTINGS: Final = {"log.initial.task.delay.ms": 500, "replica.fetch.wait.max.ms": 200}


def changed_acls(text: str) -> str:
    """Remove the list of current ACLs from the output of kafka-acls, since brokers may update it a little later."""
    return re.sub(r"(?s)Current ACLs for.*?\n(?=---)", "\n", text)


def followed(text: str) -> str:
    """Mask offsets, lags and times in the output of kafka-metadata-quorum, since they differ between the clusters."""
    text = re.sub(r"(HighWatermark:|MaxFollowerLag:|MaxFollowerLagTimeMs:) +\d+", r"\1 <n>", text)
    text = re.sub(r"\t\d+ +\t\d+ +\t", "\t<offset> \t<lag> \t", text)
    text = re.sub(r"\[(\{[^[]*\}), (\{[^[]*\})\]", lambda found: f"[{', '.join(sorted(found.groups()))}]", text)
    return re.sub(r"\d+ ms ago +", "<age> ", text)
