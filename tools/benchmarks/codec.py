"""Benchmark pykraft's protocol codec against kio, kafka-python and Kafka's Java classes, on the same bytes.

Each implementation runs in its own process, and the implementations take turns. Java is warmed up first and has only
one turn. Each time is the fastest of many measurements, and each ratio is pykraft's time divided by the other codec's.

The goal against kio is to encode in a tenth of its time, and to decode at least as fast as its native Rust decoder. The
goal against kafka-python is a fifth of its time in both directions. Java is shown for comparison and has no goal.
Neither do the messages marked "mixed", whose array elements differ in length.

Two rules keep the comparison fair. First, every implementation looks up the codec for the message version in each call,
except in the cases marked "looked up once", where none does. Second, if an implementation skips building some objects
while decoding, the goal applies both to decoding alone and to decoding and then reading every field.

If kio and kafka-python are missing, pip installs them into `.venv-bench` in the checkout. Three rounds take about two
minutes, and an estimate is printed at the start. The exit code is 1 if a goal is missed, and 2 if a measurement fails.
"""

import argparse
import json
import math
import os
import platform
import random
import subprocess
import sys
import time
import venv
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from pykraft.lab import jars
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages import broker_heartbeat_request, fetch_response, leader_and_isr_request
from pykraft.protocol.messages import metadata_response as metadata
from pykraft.protocol.messages import update_metadata_request as update_metadata
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord

ROOT: Final = Path(__file__).resolve().parents[2]
PEERS: Final = Path(__file__).parent / "codec_peers"
PEER_PYTHON: Final = ROOT / ".venv-bench"
PEER_PACKAGES: Final = ("kio==0.6.5", "kafka-python==3.0.12")
IMPLEMENTATIONS: Final = ("pykraft", "kio", "kafka-python", "java")
# The measured operations, with their labels in the table.
DIRECTIONS: Final = {"encode": "encode", "decode": "decode", "read": "decode and read each field"}
# The highest acceptable ratio of pykraft's time to the other codec's.
GOALS: Final = {
    ("kio", "encode"): 0.1,
    ("kio", "decode"): 1.0,
    ("kafka-python", "encode"): 0.2,
    ("kafka-python", "decode"): 0.2,
}
# An implementation reaches this timeout only if it hangs.
TURN_TIMEOUT_S: Final = 300
# The seconds that measure.py or Measure.java spends on one operation, including start-up.
PLANNED_S: Final = {"pykraft": 0.27, "kio": 0.27, "kafka-python": 0.27, "java": 2.5}
REPLICAS: Final = [1, 2, 3]
TOPIC_ID: Final = bytes(range(16))


@dataclass(slots=True)
class Case:
    """A message to benchmark, with its times in microseconds by implementation and direction.

    With `bound`, the version's encoder and decoder are looked up once instead of in each call. `lazy` names the
    implementations that decode only part of the message, and what they omit; the goal then also applies to reading
    every field. A `mixed` message has elements of different lengths, and no goal.
    """

    name: str
    value: Message
    version: int
    bound: bool = False
    lazy: dict[str, str] = field(default_factory=dict)
    mixed: bool = False
    times_us: dict[tuple[str, str], float] = field(default_factory=dict)
    notes: dict[str, str] = field(default_factory=dict)

    @property
    def class_name(self) -> str:
        return type(self.value).__name__

    @property
    def directions(self) -> list[str]:
        return [direction for direction in DIRECTIONS if direction != "read" or self.lazy]

    def ratio(self, impl: str, direction: str) -> float:
        """Return pykraft's time divided by another codec's; NaN if either was not measured."""
        own, other = (self.times_us.get((which, direction), math.nan) for which in ("pykraft", impl))
        return own / other

    def goal(self, impl: str, direction: str) -> float:
        """Return the highest acceptable ratio of pykraft's time to another codec's; infinity if there is no goal."""
        if self.mixed:
            return math.inf
        return GOALS.get((impl, "decode" if direction == "read" else direction), math.inf)

    def good(self, impl: str, direction: str) -> bool:
        """Whether pykraft meets its speed goal against the codec `impl`; True if there is no goal or no measurement."""
        return not self.ratio(impl, direction) > self.goal(impl, direction)


def metadata_value(topics: int, partitions: int, lagging: int = 0) -> Message:
    """Build a MetadataResponse. Unless `lagging` is 0, one in `lagging` partitions has an out-of-sync replica."""
    behind = set(random.Random(lagging).sample(range(partitions), partitions // lagging)) if lagging else set()

    def partition(number: int) -> metadata.MetadataResponsePartition:
        out = number in behind
        isr, offline = (REPLICAS[:2], REPLICAS[2:]) if out else (REPLICAS, [])
        return metadata.MetadataResponsePartition(0, number, REPLICAS[number % 2], 5, REPLICAS, isr, offline)

    return metadata.MetadataResponseData(
        brokers=[metadata.MetadataResponseBroker(number, f"broker{number}.example", 9092) for number in REPLICAS],
        cluster_id="AAAAAAAAAAAAAAAAAAAAAA",
        controller_id=1,
        topics=[
            metadata.MetadataResponseTopic(
                name=f"topic-{topic}",
                topic_id=TOPIC_ID,
                partitions=[partition(number) for number in range(partitions)],
            )
            for topic in range(topics)
        ],
    )


def fetch_value(*, records: bool = False) -> Message:
    """Build a FetchResponse of 1000 partitions. With `records`, each has 100 to 299 bytes of records."""
    sizes = random.Random(1)
    return fetch_response.FetchResponseData(
        session_id=7,
        responses=[
            fetch_response.FetchableTopicResponse(
                topic_id=TOPIC_ID,
                partitions=[
                    fetch_response.PartitionData(
                        number,
                        0,
                        1000 + number,
                        1000 + number,
                        0,
                        aborted_transactions=None,
                        records=bytes(sizes.randrange(100, 300)) if records else None,
                    )
                    for number in range(1000)
                ],
            ),
        ],
    )


def raft_fetch_value() -> Message:
    """Build a FetchResponse for the metadata log: one partition, its leader, and 1000 bytes of records."""
    partition = fetch_response.PartitionData(
        0,
        0,
        5000,
        -1,
        0,
        current_leader=fetch_response.LeaderIdAndEpoch(3000, 1),
        aborted_transactions=None,
        records=bytes(1000),
    )
    topic = fetch_response.FetchableTopicResponse(topic_id=TOPIC_ID, partitions=[partition])
    return fetch_response.FetchResponseData(session_id=7, responses=[topic])


def update_metadata_value() -> Message:
    states = [
        update_metadata.UpdateMetadataPartitionState(
            partition_index=number,
            controller_epoch=1,
            leader=1,
            leader_epoch=5,
            isr=REPLICAS,
            zk_version=1,
            replicas=REPLICAS,
        )
        for number in range(1000)
    ]
    topic = update_metadata.UpdateMetadataTopicState("topic", TOPIC_ID, states)
    return update_metadata.UpdateMetadataRequestData(controller_id=1, controller_epoch=1, topic_states=[topic])


def leader_and_isr_value() -> Message:
    states = [
        leader_and_isr_request.LeaderAndIsrPartitionState(
            partition_index=number,
            controller_epoch=1,
            leader=1,
            leader_epoch=5,
            isr=REPLICAS,
            partition_epoch=1,
            replicas=REPLICAS,
            is_new=True,
        )
        for number in range(1000)
    ]
    topic = leader_and_isr_request.LeaderAndIsrTopicState("topic", TOPIC_ID, states)
    return leader_and_isr_request.LeaderAndIsrRequestData(controller_id=1, controller_epoch=1, topic_states=[topic])


def cases() -> list[Case]:
    record = PartitionRecord(
        partition_id=7, topic_id=TOPIC_ID, replicas=REPLICAS, isr=REPLICAS, leader=1, leader_epoch=5, partition_epoch=5
    )
    change = PartitionChangeRecord(partition_id=7, topic_id=TOPIC_ID, isr=REPLICAS[:2], leader=2)
    heartbeat = broker_heartbeat_request.BrokerHeartbeatRequestData(1, 77, 1234)
    return [
        Case("MetadataResponse v12, 1 x 1000 partitions", metadata_value(1, 1000), 12),
        Case("MetadataResponse v12, 40 x 25 partitions", metadata_value(40, 25), 12),
        Case("MetadataResponse v12, 100 x 10 partitions", metadata_value(100, 10), 12),
        Case(
            "FetchResponse v17, 1000 partitions",
            fetch_value(),
            17,
            lazy={"kafka-python": "absent tagged structs, three in each partition"},
        ),
        Case("UpdateMetadata v8, 1000 partitions", update_metadata_value(), 8),
        Case("LeaderAndIsr v7, 1000 partitions", leader_and_isr_value(), 7),
        Case("PartitionRecord v2", record, 2),
        Case("PartitionRecord v2, looked up once", record, 2, bound=True),
        Case("BrokerHeartbeat v1", heartbeat, 1),
        Case("BrokerHeartbeat v1, looked up once", heartbeat, 1, bound=True),
        Case("mixed: MetadataResponse v12, 1 x 1000, 1 in 20 lagging", metadata_value(1, 1000, 20), 12, mixed=True),
        Case("mixed: MetadataResponse v12, 1 x 1000, 1 in 5 lagging", metadata_value(1, 1000, 5), 12, mixed=True),
        Case("mixed: MetadataResponse v12, 1000 x 1 partition", metadata_value(1000, 1), 12, mixed=True),
        Case("mixed: FetchResponse v17, 1000 x 100-299 bytes", fetch_value(records=True), 17, mixed=True),
        Case("mixed: FetchResponse v17 of raft", raft_fetch_value(), 17, mixed=True),
        Case("mixed: PartitionChangeRecord v2", change, 2, mixed=True),
    ]


def names_of(cls: type[AnyStruct], version: int) -> dict[str, Any]:
    """Return the attribute names of a struct in one version, nested as measure.py expects them."""
    names: dict[str, Any] = {"plain": [], "structs": {}, "arrays": {}}
    for one in layout(cls):
        if version in one.versions:
            if one.struct is None:
                names["plain"].append(one.attr)
            else:
                names["arrays" if one.is_array else "structs"][one.attr] = names_of(one.struct, version)
    return names


def peer_python() -> str:
    """Return the Python interpreter that has kio and kafka-python, and install them first if necessary."""
    python = PEER_PYTHON / "bin" / "python"
    wanted = PEER_PYTHON / "installed"
    if not wanted.exists() or wanted.read_text("utf-8").split() != list(PEER_PACKAGES):
        progress(f"installing {' and '.join(PEER_PACKAGES)} into {PEER_PYTHON}")
        venv.create(PEER_PYTHON, with_pip=True, clear=True)
        (PEER_PYTHON / ".gitignore").write_text("*\n", "utf-8")
        done = subprocess.run([python, "-m", "pip", "install", "--quiet", *PEER_PACKAGES], check=False)
        if done.returncode:
            progress(f"pip could not install {' and '.join(PEER_PACKAGES)}: measure without them by --peers java")
            raise SystemExit(2)
        wanted.write_text("\n".join(PEER_PACKAGES) + "\n", "utf-8")
    return str(python)


def command(impl: str, kafka: str) -> list[str]:
    if impl == "java":
        class_path = jars.ensure(kafka, progress)
        return [jars.java(), "-Xmx1g", "-cp", class_path, str(PEERS / "Measure.java")]
    python = sys.executable if impl == "pykraft" else peer_python()
    return [python, str(PEERS / "measure.py"), impl]


def question(impl: str, case: Case) -> str:
    raw = case.value.encode(case.version).hex()
    if impl == "java":
        return "\t".join((case.name, case.class_name, str(case.version), raw))
    return json.dumps(
        {
            "name": case.name,
            "schema": case.class_name.removesuffix("Data"),
            "version": case.version,
            "hex": raw,
            "bound": case.bound,
            "read": names_of(type(case.value), case.version) if case.lazy else None,
        }
    )


def asked(impl: str, every: list[Case]) -> list[Case]:
    """Return the benchmark cases that apply to the implementation `impl`.

    Java skips the cases that look up a version's codec in advance (`bound`), since it has no such lookup.
    """
    return [case for case in every if impl != "java" or not case.bound]


def measure(impl: str, every: list[Case], kafka: str) -> None:
    """Time the codec `impl` on all cases in a subprocess. Each case keeps its fastest time so far."""
    every = asked(impl, every)
    lines = "".join(question(impl, case) + "\n" for case in every)
    environment = {**os.environ, "PYTHONPATH": str(ROOT)} if impl == "pykraft" else None
    try:
        done = subprocess.run(
            command(impl, kafka),
            input=lines,
            env=environment,
            capture_output=True,
            text=True,
            encoding="utf-8",
            timeout=TURN_TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        progress(f"{impl} has not ended within {TURN_TIMEOUT_S} s")
        raise SystemExit(2) from None
    if done.returncode:
        progress(f"{impl} ended with {done.returncode}:\n{done.stderr}")
        raise SystemExit(2)
    results = {result["name"]: result for result in map(json.loads, done.stdout.splitlines())}
    for case in every:
        result: dict[str, Any] = results[case.name]
        for direction in DIRECTIONS:
            if f"{direction}_us" in result:
                best = case.times_us.get((impl, direction), math.inf)
                case.times_us[impl, direction] = min(best, result[f"{direction}_us"])
        if "wrong" in result:
            case.notes[impl] = result["wrong"]


def turns(impls: list[str], rounds: int) -> list[str]:
    """Return the codec implementations in running order, each once per round.

    Java runs only in the first round, because it needs a long warm-up and no speed goal depends on it.
    """
    return [impl for number in range(rounds) for impl in impls if number == 0 or impl != "java"]


def planned_s(impl: str, every: list[Case]) -> float:
    """Estimate how long one implementation takes to run all cases."""
    functions = [direction for case in asked(impl, every) for direction in case.directions]
    return PLANNED_S[impl] * sum(impl != "java" or direction != "read" for direction in functions)


def progress(text: str) -> None:
    """Print a progress line to stderr."""
    print(text, file=sys.stderr, flush=True)


def table(every: list[Case], impls: list[str]) -> Iterator[str]:
    peers = [impl for impl in impls if impl != "pykraft"]
    yield f"{'microseconds; in brackets pykraft / peer':<66}" + "".join(f"{impl:>22}" for impl in impls)
    for case in every:
        for direction in case.directions:
            cells = [f"{_time(case.times_us.get(('pykraft', direction)))}          "] if "pykraft" in impls else []
            for impl in peers:
                cell = _time(case.times_us.get((impl, direction)))
                ratio = case.ratio(impl, direction)
                mark = " " if case.good(impl, direction) else "!"
                cells.append(f"{cell} ({ratio:6.3f}){mark}" if not math.isnan(ratio) else f"{cell}          ")
            yield (
                f"{case.name + ', ' + DIRECTIONS[direction]:<66}" + "".join(f"{cell:>22}" for cell in cells)
            ).rstrip()
        yield from (f"    {impl} {note}" for impl, note in case.notes.items())
        yield from (f"    {impl} does not build {what}" for impl, what in case.lazy.items() if impl in impls)
    yield "- : the peer does not offer it; ! : a goal is missed; mixed: elements of different lengths, no goal"
    for (impl, direction), goal in GOALS.items():
        if impl in impls:
            met = goal_met(every, impl, direction)
            yield f"goal: {direction} at most {goal} of {impl}'s time: {'met' if met else 'MISSED'}"


def goal_met(every: list[Case], impl: str, direction: str) -> bool:
    """Return whether all messages meet a speed goal.

    The decoding goal also applies to decoding and reading every field.
    """
    ways = ("decode", "read") if direction == "decode" else (direction,)
    return all(case.good(impl, way) for case in every for way in ways)


def _time(value: float | None) -> str:
    if value is None:
        return "-"
    return f"{value:.2f}" if value < 10 else f"{value:.1f}" if value < 1000 else f"{value:.0f}"


def as_json(every: list[Case], impls: list[str], good: bool) -> dict[str, Any]:
    return {
        "machine": machine(),
        "cases": [
            {
                "name": case.name,
                "bytes": len(case.value.encode(case.version)),
                **{
                    f"{direction}_us": {
                        impl: case.times_us[impl, direction] for impl in impls if (impl, direction) in case.times_us
                    }
                    for direction in case.directions
                },
                **{
                    f"{direction}_ratio": {
                        impl: case.ratio(impl, direction)
                        for impl in impls
                        if impl != "pykraft" and not math.isnan(case.ratio(impl, direction))
                    }
                    for direction in case.directions
                },
                "lazy": case.lazy,
                "mixed": case.mixed,
                "notes": case.notes,
            }
            for case in every
        ],
        "goals": [
            {"peer": impl, "direction": direction, "ratio_max": goal, "good": goal_met(every, impl, direction)}
            for (impl, direction), goal in GOALS.items()
            if impl in impls
        ],
        "good": good,
    }


def machine() -> str:
    return f"{os.cpu_count()} cores, {platform.machine()}, Python {platform.python_version()}"


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="tools/bench codec",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="example: tools/bench codec --peers kio --rounds 5 --json",
    )
    parser.add_argument(
        "--peers",
        default=",".join(IMPLEMENTATIONS[1:]),
        metavar="LIST",
        help=f"beside which of {', '.join(IMPLEMENTATIONS[1:])} (all)",
    )
    parser.add_argument("--rounds", type=int, default=3, help="how often each implementation has its turn (3)")
    parser.add_argument("--kafka", default=jars.DEFAULT_VERSION, metavar="VERSION", help="release of the Java classes")
    parser.add_argument("--json", action="store_true", help="the figures as JSON on stdout")
    args = parser.parse_args()
    peers = [name for name in args.peers.split(",") if name]
    if unknown := set(peers) - set(IMPLEMENTATIONS[1:]):
        parser.error(f"no such peer: {', '.join(sorted(unknown))}")
    impls, every = ["pykraft", *peers], cases()
    order = turns(impls, args.rounds)
    total, begun = sum(planned_s(impl, every) for impl in order), time.monotonic()
    progress(f"{len(order)} turns, about {total:.0f} s in all")
    for number, impl in enumerate(order, 1):
        progress(f"turn {number} of {len(order)}, after {time.monotonic() - begun:.0f} s: {impl}")
        measure(impl, every, args.kafka)
    if missing := [case.name for case in every for way in case.directions if ("pykraft", way) not in case.times_us]:
        progress(f"pykraft did not measure {', '.join(dict.fromkeys(missing))}")
        return 2
    good = all(goal_met(every, impl, direction) for impl, direction in GOALS)
    if args.json:
        print(json.dumps(as_json(every, impls, good), indent=1))
    else:
        print(f"codec ({machine()})")
        print("\n".join(table(every, impls)))
    return 0 if good else 1


if __name__ == "__main__":
    raise SystemExit(main())
