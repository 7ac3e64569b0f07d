"""Advice for the errors that Python or pytest raises about a fixture without calling pykraft; for a test's report.

A hint needs evidence that pykraft is involved: the error names a class of pykraft or is pykraft's own, or the test's
line names a member of pykraft. New advice belongs where the object raises its error, as in `pykraft.faults.mistakes`.
"""

from __future__ import annotations

import re
import traceback
from collections.abc import Collection
from pathlib import Path
from typing import Final

_HANDLE: Final = r"'(?:[\w.]+\.)?(?:Cluster|Controller|Quorum|KafkaMigration|KafkaCluster|Replay)' object"
_RULE: Final = r"'(?:[\w.]+\.)?(?:Request|ZooKeeper|Disk|Crash)Rule' object"
_BLOCKING: Final = (
    "The handles of the fixtures block: leave out `await` or `async`, or use pykraft.testing.async_cluster()."
)
_TUPLES: Final = "`replicas` and `isr` are tuples, and an ISR is not sorted: compare list(replicas) or sorted(isr)."
_PACKAGE: Final = Path(__file__).parents[1]
_HINTS: Final = (
    (f"{_HANDLE} is not callable", "", "The fixture is a running handle: give its options to the mark of its name."),
    (f"{_HANDLE} does not support the", "", "The handle runs already, and its fixture stops it: leave out `with`."),
    (rf"{_RULE} does not support the", "", "A rule is no context manager: end it with rule.remove()."),
    (
        r"ScopeMismatch.* fixture (?:kraft|kafka)_",
        "",
        "For a fixture of a wider scope, call a factory, such as kraft_cluster_factory(brokers=3).",
    ),
    (r"InjectedFault' object (?:does not support the|can't be)|object InjectedFault can't be", "", _BLOCKING),
    (
        r"'MetadataImage' object (?:has no attribute|is not)",
        "",
        'An image has topics_by_name["orders"].partitions[0], topic_configs("orders") and brokers[2].',
    ),
    (
        r"(?:Request|Response)Data' object is not subscriptable|'Record' object is not subscriptable",
        "",
        "The fields of messages and records are attributes, such as response.error_code or record.value.",
    ),
    (
        r"<on\('(?:Produce|Fetch|CreateTopics|DeleteTopics|CreatePartitions|\w*AlterConfigs)'[^>]*applied to 0 of 0",
        "",
        "The handle's own calls, such as produce() and create_topic(), trigger no rule: use a Kafka client for that.",
    ),
    (r"applied to 0 of 0", "", "A rule sees only later requests: add it before the call that causes them."),
    (
        r"(?:Request|Response)Data' object has no attribute '[a-z]*[A-Z]",
        "",
        "The fields of Kafka's messages are in snake case: write broker_id for BrokerId.",
    ),
    (
        r"has stopped; start\(\)",
        "",
        "A handle also stops at the end of its `with` block: in a fixture, yield the handle instead of returning it.",
    ),
    (
        r"the condition was not true within",
        r"kraft_replay",
        "A replay stands still until the test calls step(), advance() or play().",
    ),
)
"""A pattern of the error, a pattern of the fixtures that it can concern, and the advice."""
_HINTS_BY_LINE: Final = (
    (
        r"'function' object (?:has no attribute|is not)",
        r"\b(?:kraft_\w+_factory|simulated_brokers|kraft_replay)\b(?!\()",
        "The factories, simulated_brokers and kraft_replay are functions: call one, and use its result.",
    ),
    (
        r"'int' object has no attribute",
        r"\.(?:brokers|controllers|partitions|broker_id|leader|isr|replicas)\b",
        "`brokers`, `controllers` and a topic's `partitions` are mappings: loop over their values().",
    ),
    (r"can't be (?:used in 'await'|awaited)", r"await (?:kraft_\w+|kafka_migration)\.", _BLOCKING),
    (
        r"'(?:str|int|bool)' object is not callable",
        r"\.(?:bootstrap_servers|cluster_id|fenced|is_running)\(|\bkraft_\w+\.\w+\(\)",
        "A handle's addresses and states are attributes: leave out the parentheses.",
    ),
    (
        r"'(?:Controller|NoneType)' object is not callable",
        r"\.leader\(",
        (
            "`leader` is the active controller, and takes no parentheses. For a partition's leader, write"
            ' read(lambda image: image.topics_by_name["orders"].partitions[0].leader).'
        ),
    ),
    (
        r"'list' object has no attribute",
        r"(?:\.(?:wait_records|records|requests|events)|\bsimulated_brokers)\(",
        "Calls such as wait_records() and simulated_brokers() return a list, even of one item: take [0], or loop.",
    ),
    (
        r"^KeyError: (?!\()",
        r"\.leaders\[",
        'The keys of `leaders` are a topic and a partition: write leaders["orders", 0].',
    ),
    (
        r"""assert (?:\[?b['"].* == \[?['"{]|\[?['"{].* == \[?b['"])""",
        r"\.(?:wait_)?records\(.*\.(?:key|value)\b",
        "A record's key and value are bytes: decode them, or compare with bytes.",
    ),
    (r"assert (?:\(.*\) == [\[{]|[\[{].* == \()", r"\.(?:isr|replicas)\b", _TUPLES),
    (r"the condition was not true within", r"\.(?:isr|replicas) == [\[{]", _TUPLES),
    (
        r"^AssertionError",
        r"assert .*\.read\(lambda",
        "read() returns the metadata of this moment. If a change takes time, as after kill(), use wait() instead.",
    ),
)
"""For errors that any code can raise: a pattern of the error, a pattern of the test's line, and the advice."""


def hint_for(error: BaseException, fixtures: Collection[str]) -> str | None:
    """Return advice for the error of a test that uses these of pykraft's fixtures, if there is any."""
    message = error.args[0] if error.args and isinstance(error.args[0], str) else ""
    frames = reversed(traceback.extract_tb(error.__traceback__))
    line = next((frame.line or "" for frame in frames if _PACKAGE not in Path(frame.filename).parents), "")
    summary = traceback.format_exception_only(error)[0]
    for of_error, of_line, advice in _HINTS_BY_LINE:
        if re.search(of_line, line) and re.search(of_error, summary):
            return advice
    for of_error, of_fixture, advice in _HINTS:
        if re.search(of_fixture, " ".join(fixtures)) and re.search(of_error, message):
            return advice
    return None
