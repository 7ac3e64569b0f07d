"""Compares the outcomes of a generated migration under Kafka's controller and under pykraft."""

import json
from collections import Counter
from dataclasses import dataclass, field
from itertools import groupby

from tests.core.migration.stories.explanations import Explanations

_SETS = ("topic_states", "partition_states", "live_brokers", "live_leaders", "acls", "notifications")
_TOPIC_RECORDS = ("TopicRecord", "PartitionRecord")


@dataclass
class Verdict:
    """The result of comparing a generated migration under Kafka's controller and under pykraft.

    `counts` has the number of operations in total, with requests, with equal outcomes, and with each documented
    difference. `unlisted` has the undocumented differences.
    """

    counts: Counter = field(default_factory=Counter)
    unlisted: list = field(default_factory=list)


def compare(recording, outcomes, *, like_kafka):
    """Compare pykraft's outcomes with Kafka's recording and return a `Verdict`.

    With `like_kafka`, the only tolerated difference is the order that `Difference.WRITE_ORDER` describes.
    """
    verdict, explanations = Verdict(), Explanations()
    for step, pair in enumerate(zip(recording["outcomes"], outcomes, strict=True)):
        kafka, pykraft = map(_ordered, pair)
        facts, _ = pykraft.pop("facts"), kafka.pop("facts")
        verdict.counts.update(operations=1, with_requests=any(kafka["requests"].values()), equal=kafka == pykraft)
        if not like_kafka:
            verdict.counts.update(each.label for each in explanations.remove_listed(kafka, pykraft, facts))
        if found := list(unequal_parts(kafka, pykraft)):
            verdict.unlisted.append(f"seed {recording['seed']}, step {step}, {kafka['operation']}: {found[0]}")
    return verdict


def _ordered(value, name=""):
    if name == "records":
        return [sorted(run, key=_text) for _, run in groupby(value, _kind_of_entity)]
    if isinstance(value, dict):
        return {key: _ordered(each, key) for key, each in value.items()}
    if isinstance(value, list):
        entries = [_ordered(each) for each in value]
        return sorted(entries, key=_identity) if name in _SETS else entries
    return value


def _text(value):
    return json.dumps(value, sort_keys=True)


def _identity(entry):
    keys = [entry[key] for key in ("topic_name", "partition_index", "id", "broker_id") if key in entry]
    return keys, _text(entry)


def _kind_of_entity(record):
    kind, fields = record
    if kind in _TOPIC_RECORDS or (kind == "ConfigRecord" and fields["resource_type"] == 2):
        return "topics"
    return "ClientQuotaRecord" if kind == "UserScramCredentialRecord" else kind


def unequal_parts(kafka, pykraft, path=""):
    if isinstance(kafka, dict) and isinstance(pykraft, dict):
        for key in kafka | pykraft:
            yield from unequal_parts(kafka.get(key, "absent"), pykraft.get(key, "absent"), f"{path} {key}")
    elif isinstance(kafka, list) and isinstance(pykraft, list) and len(kafka) == len(pykraft):
        for index, pair in enumerate(zip(kafka, pykraft, strict=True)):
            yield from unequal_parts(*pair, f"{path}[{index}]")
    elif kafka != pykraft:
        yield f"{path.strip()}: Kafka {_text(kafka)[:400]}, pykraft {_text(pykraft)[:400]}"
