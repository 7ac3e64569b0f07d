"""Compares pykraft's bytes and JSON with those of Kafka's classes, for every message and record in every version.

Hypothesis generates the values, and one JVM runs a release's classes. From pykraft's bytes, Kafka must produce the same
bytes and pykraft's JSON. From pykraft's JSON, it must produce pykraft's bytes. pykraft also reads Kafka's output.
"""

import functools
import itertools
import json
import math
import random
import sys
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import pytest

from pykraft.lab import jars
from pykraft.protocol import jsonconv
from pykraft.protocol.api import releases
from pykraft.protocol.layout import Field, is_flexible, layout
from pykraft.protocol.message import AnyStruct, Message
from tests.protocol.compiled import compiled
from tests.protocol.strategies import drawn, filled, messages
from tests.protocol.values import every_class, every_version
from tests.support.profile import MANY_EXAMPLES, NIGHTLY

from .codec_oracle import ask

# Values drawn for each message and version, half of them with unknown tagged fields where the version has tagged
# fields. Before them comes one that has something in every field, so that no name of a field goes unseen.
VALUES: Final = 24 if MANY_EXAMPLES else 4
EVERY_RELEASE: Final = tuple(releases()) if NIGHTLY else ("3.4.1", "3.9.1", "4.4.0")
# The releases that are compared on all values. The others get only the value with every field set.
ASKED_FOR_ALL: Final = EVERY_RELEASE if NIGHTLY else ("3.4.1", "3.9.1")
# Classes that came with 4.0 and later releases.
NEWER: Final = frozenset({
    "AbortedTxn", "AlterShareGroupOffsetsRequestData", "AlterShareGroupOffsetsResponseData", "ClearElrRecord",
    "ConsumerGroupRegularExpressionKey", "ConsumerGroupRegularExpressionValue", "ControlRecordTypeSchema",
    "DeleteShareGroupOffsetsRequestData", "DeleteShareGroupOffsetsResponseData",
    "DescribeShareGroupOffsetsRequestData", "DescribeShareGroupOffsetsResponseData", "EndTxnMarker",
    "StreamsGroupDescribeRequestData", "StreamsGroupDescribeResponseData", "StreamsGroupHeartbeatRequestData",
    "StreamsGroupHeartbeatResponseData", "StreamsGroupTopologyDescriptionUpdateRequestData",
    "StreamsGroupTopologyDescriptionUpdateResponseData", "UnregisterControllerRecord",
    "UnregisterControllerRequestData", "UnregisterControllerResponseData",
})  # fmt: skip
# The records of __consumer_offsets are those of 3.9. The schemas of 4.0 and later number the versions anew.
ONLY_BEFORE_4: Final = frozenset({"GroupMetadataKey", "GroupMetadataValue", "OffsetCommitKey", "OffsetCommitValue"})
# The records of __transaction_state and of KIP-848 are those of the newest release. Earlier ones have fewer tagged
# fields, or number the versions of keys in another way.
ONLY_IN_NEWEST: Final = frozenset({"TransactionLogValue"}) | {
    f"ConsumerGroup{name}{part}"
    for name in (
        "Metadata",
        "MemberMetadata",
        "TargetAssignmentMetadata",
        "TargetAssignmentMember",
        "CurrentMemberAssignment",
        "RegularExpression",
    )
    for part in ("Key", "Value")
}
# Classes with another layout in a release, and the difference: they are not compared with it.
OTHER_LAYOUT: Final[dict[str, dict[str, str]]] = {
    "3.4.1": {
        "DelegationTokenRecord": "without requester; the release writes none",
        "UserScramCredentialRecord": "a name only; the release writes none",
    },
    "3.5.2": {
        "DelegationTokenRecord": "without requester; the release writes none",
        "ConsumerGroupHeartbeatRequestData": "unstable there: with subscribedTopicRegex",
        "ConsumerGroupHeartbeatResponseData": "unstable there: with shouldComputeAssignment",
    },
    "3.6.2": {
        "ConsumerGroupHeartbeatRequestData": "unstable there: with subscribedTopicRegex",
        "ConsumerGroupHeartbeatResponseData": "unstable there: with shouldComputeAssignment",
    },
    "3.7.2": {"ConsumerGroupDescribeResponseData": "unstable there: subscribedTopicRegex is never null"},
    "3.9.1": {"ReadShareGroupStateSummaryResponseData": "unstable there: without leaderEpoch"},
    "4.0.2": {"ReadShareGroupStateSummaryResponseData": "unstable there: without leaderEpoch"},
}
# Classes with the same bytes but other field names in a release, and these fields: their JSON is not compared.
OTHER_NAMES: Final[dict[str, dict[str, str]]] = {
    "3.4.1": {
        "AddPartitionsToTxnRequestData": "without v3AndBelow before the names",
        "AddPartitionsToTxnResponseData": "without V3AndBelow behind the names",
        "OffsetCommitRequestData": "generationId",
        "UpdateMetadataRequestData": "tagged field 0 is not known yet",
    },
    "3.5.2": {
        "OffsetCommitRequestData": "generationId",
        "UpdateMetadataRequestData": "tagged field 0 is not known yet",
    },
    "3.7.2": {"PartitionChangeRecord": "lastKnownELR", "PartitionRecord": "lastKnownELR"},
    "4.0.2": {"VoteRequestData": "replicaEpoch, replicaId, replicaDirectoryId"},
    **{
        release: {
            "VoteRequestData": "replicaEpoch, replicaId, replicaDirectoryId",
            "StreamsGroupHeartbeatResponseData": "acceptableRecoveryLag, without Legacy",
        }
        for release in ("4.1.2", "4.2.2", "4.3.2")
    },
    "4.4.0": {
        "VoteRequestData": "replicaEpoch, replicaId, replicaDirectoryId",
        "TxnOffsetCommitRequestData": "generationIdOrMemberEpoch",
    },
}
# Releases whose JSON reader accepts bytes only as a binary node, which CodecOracle.java creates from
# {"binary": base64}.
BINARY_NODES: Final = frozenset({"3.4.1"})


class Case(NamedTuple):
    """A message with its bytes, the JSON that Kafka should print (`shown`), and the JSON to send to Kafka (`sent`).

    `sent` is None if Kafka cannot read the message from JSON: with unknown tagged fields, NaN or infinity.
    """

    value: Message
    version: int
    raw: bytes
    shown: Any
    sent: Any

    @property
    def class_name(self) -> str:
        return type(self.value).__name__

    @property
    def name(self) -> str:
        return f"{self.class_name} {self.version}"


@functools.cache
def cases() -> dict[tuple[str, int], list[Case]]:
    """Return randomly generated messages as test cases, by (message class name, version)."""
    found = {(cls.__name__, version): drawn_cases(cls, version) for cls, version in every_version()}
    for runs in (True, False):
        with compiled(runs=runs):
            for case in itertools.chain.from_iterable(found.values()):
                assert type(case.value).decode(case.raw, case.version).encode(case.version) == case.raw
    return found


def drawn_cases(cls: type[Message], version: int) -> list[Case]:
    rng = random.Random(f"{cls.__name__} {version}")
    tagged = VALUES // 2 if is_flexible(cls, version) else 0
    whole = filled(cls, version)
    assert isinstance(whole, cls)
    every = [
        whole,
        *drawn(messages(cls, version, unknown_tags=False), VALUES - tagged, rng),
        *drawn(messages(cls, version, unknown_tags=True), tagged, rng),
    ]
    return [case_of(value, version) for value in every]


def case_of(value: Message, version: int) -> Case:
    raw = value.encode(version)
    again = type(value).decode(raw, version)
    assert again == value or "nan" in repr(value)
    assert again.encode(version) == raw
    sent = jsonconv.to_json(again, version, records=True)
    is_lossless = jsonconv.from_json(type(value), sent, version).encode(version) == raw and finite(sent, type(value))
    # Written and read as JSON, so that 1.0 and 1 compare as they do in the answers.
    shown = json.loads(json.dumps(jsonconv.to_json(again, version)))
    return Case(value, version, raw, shown, sent if is_lossless else None)


def finite(sent: Any, cls: type[AnyStruct]) -> bool:
    """Return whether no float in a message's JSON is NaN or infinite."""

    def fine(item: Any, field: Field) -> bool:
        if isinstance(item, list):
            return all(fine(one, field) for one in item)
        if field.struct is not None:
            return item is None or finite(item, field.struct)
        return field.kind != "float64" or math.isfinite(float(item))

    fields = {field.name: field for field in layout(cls)}
    return all(fine(item, fields[name]) for name, item in sent.items())


def with_binary_nodes(sent: Any, cls: type[AnyStruct]) -> Any:
    """Return a message's JSON with each base64 value of a bytes field wrapped as {"binary": base64}."""

    def marked(item: Any, field: Field) -> Any:
        if isinstance(item, list):
            return [marked(one, field) for one in item]
        if item is not None and field.struct is not None:
            return with_binary_nodes(item, field.struct)
        return {"binary": item} if item is not None and field.kind in ("bytes", "records") else item

    fields = {field.name: field for field in layout(cls)}
    return {name: marked(item, fields[name]) for name, item in sent.items()}


def ranges(class_path: str) -> dict[type[Message], range]:
    """Return each message class's versions in a Kafka release. The range is empty if the release lacks the class."""
    classes = every_class()
    results = ask(class_path, [f"versions\t{cls.__name__}" for cls in classes])
    found = {}
    for cls, result in zip(classes, results, strict=True):
        assert result[0] == "ok", f"{cls.__name__}: {result}"
        found[cls] = range(0) if result[1] == "absent" else range(int(result[1]), int(result[2]) + 1)
    return found


def questions(every: list[Case], release: str) -> list[str]:
    """Return the commands for CodecOracle.java: decode each case's bytes, then encode each case's JSON."""
    found = [f"decode\t{case.class_name}\t{case.version}\t{case.raw.hex()}" for case in every]
    for case in every:
        if case.sent is not None:
            sent = with_binary_nodes(case.sent, type(case.value)) if release in BINARY_NODES else case.sent
            found.append(f"encode\t{case.class_name}\t{case.version}\t{json.dumps(sent)}")
    return found


def differences(every: list[Case], answers: list[list[str]], other_names: dict[str, str]) -> Iterator[str]:
    """Yield a line for each message that Kafka decodes or encodes differently from pykraft."""
    of_json = iter(answers[len(every) :])
    for case, result in zip(every, answers, strict=False):
        names = case.class_name not in other_names
        if result[0] != "ok":
            yield f"{case.name}: Kafka says {result[1]} of {case.raw.hex()}"
        elif result[1] != case.raw.hex():
            yield f"{case.name}: Kafka writes {result[1]}, we {case.raw.hex()}"
        elif names and json.loads(result[2]) != case.shown:
            yield f"{case.name}: Kafka prints {result[2]}, we {json.dumps(case.shown)}"
        if case.sent is not None:
            written = next(of_json)
            if names and written != ["ok", case.raw.hex()]:
                yield f"{case.name}: Kafka makes {written} of {json.dumps(case.sent)}, we {case.raw.hex()}"


@pytest.mark.timeout(3600 if NIGHTLY else 900)
@pytest.mark.parametrize("release", EVERY_RELEASE)
def test_every_message_version_is_encoded_and_decoded_as_by_kafka(
    release: str, capsys: pytest.CaptureFixture[str]
) -> None:
    class_path = jars.ensure(release)
    spans = ranges(class_path)
    versions = {(cls.__name__, version) for cls, span in spans.items() for version in span}
    if not release.startswith("3."):
        versions = {key for key in versions if key[0] not in ONLY_BEFORE_4}
    if release != EVERY_RELEASE[-1]:
        versions = {key for key in versions if key[0] not in ONLY_IN_NEWEST}
    assert versions <= cases().keys()
    other_layout, other_names = OTHER_LAYOUT.get(release, {}), OTHER_NAMES.get(release, {})
    compared = sorted(key for key in versions if key[0] not in other_layout)
    count = 1 + VALUES if release in ASKED_FOR_ALL else 1
    every = [case for key in compared for case in cases()[key][:count]]
    results = ask(class_path, questions(every, release))
    wrong = sorted(differences(every, results, other_names), key=len)
    with capsys.disabled():
        sys.stdout.write(summary(release, versions, compared, every))
    assert not wrong, "\n".join([f"{len(wrong)} of {len(every)} differ, the shortest:", *wrong[:10]])
    assert other_layout.keys() | other_names.keys() <= {name for name, _ in versions}
    if release == jars.DEFAULT_VERSION:
        assert {cls.__name__ for cls, span in spans.items() if not span} == NEWER
        assert len(versions) > 700


def summary(release: str, versions: set[tuple[str, int]], compared: list[tuple[str, int]], every: list[Case]) -> str:
    """Return a report of how many messages were compared with a release, and which were not and why."""
    sent = sum(case.sent is not None and case.class_name not in OTHER_NAMES.get(release, {}) for case in every)
    classes = len({name for name, _ in versions})
    counted = f"{len(compared)} of {len(versions)} versions of {classes} classes"
    lines = [f"Kafka {release}: {counted} compared, with {len(every)} values as bytes and {sent} as JSON"]
    lines += [f"  not compared: {name}, {why}" for name, why in OTHER_LAYOUT.get(release, {}).items()]
    lines += [f"  compared by bytes only: {name}, {why}" for name, why in OTHER_NAMES.get(release, {}).items()]
    return "\n" + "\n".join(lines) + "\n"
