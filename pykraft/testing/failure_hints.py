"""Advice for the errors that Python or pytest raises about a fixture without calling pykraft; for a test's report."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

_HANDLE: Final = r"'(?:[\w.]+\.)?(?:Cluster|Controller|Quorum|KafkaMigration|KafkaCluster|Replay)' object"
_HINTS: Final = (
    (f"{_HANDLE} is not callable", "", "The fixture is a running handle: give its options to the mark of its name."),
    (f"{_HANDLE} does not support the", "", "The handle runs already, and its fixture stops it: leave out `with`."),
    (r"Rule' object does not support the", "", "A rule is no context manager: end it with rule.remove()."),
    (
        r"ScopeMismatch.* fixture (?:kraft|kafka)_",
        "",
        "For a fixture of a wider scope, call a factory, such as kraft_cluster_factory(brokers=3).",
    ),
    (
        r"'function' object (?:has no attribute|is not)",
        r"_factory|simulated_brokers|kraft_replay",
        "The factories, simulated_brokers and kraft_replay are functions: call one, and use its result.",
    ),
    (
        r"'int' object has no attribute",
        r"kraft_cluster|kraft_quorum",
        "`brokers` and `controllers` map ids to nodes: loop over their values().",
    ),
    (
        r"can't be (?:used in 'await'|awaited)|InjectedFault' object does not support the",
        "",
        "The handles of the fixtures block: leave out `await` or `async`, or use pykraft.testing.async_cluster().",
    ),
    (
        r"'(?:str|bytes|int|bool)' object is not callable",
        "",
        "A handle's addresses and states, and the fields of a Record, are attributes: leave out the parentheses.",
    ),
    (
        r"'MetadataImage' object (?:has no attribute|is not)",
        "",
        'An image has topics_by_name["orders"].partitions[0], topic_configs("orders") and brokers[2].',
    ),
    (
        r"<on\('(?:Produce|Fetch|CreateTopics|DeleteTopics|CreatePartitions|\w*AlterConfigs)'[^>]*applied to 0 of 0",
        "",
        "The handle's own calls, such as produce() and create_topic(), trigger no rule: use a Kafka client for that.",
    ),
)
"""A pattern of the error, a pattern of the fixtures that it can concern, and the advice."""


def hint_for(error: BaseException, fixtures: Collection[str]) -> str | None:
    """Return advice for the error of a test that uses these of pykraft's fixtures, if there is any."""
    message = error.args[0] if error.args and isinstance(error.args[0], str) else ""
    for of_error, of_fixture, advice in _HINTS:
        if any(re.search(of_fixture, name) for name in fixtures) and re.search(of_error, message):
            return advice
    return None
