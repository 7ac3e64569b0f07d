"""Kafka's own MetadataDelta judges the finding `replayed-log`, and its repairs, on generated histories."""

import base64
import json
import subprocess
from pathlib import Path
from random import Random

import pytest

from pykraft.core.controller.releases import Release
from pykraft.core.migration.client_entities import SCRAM_MECHANISMS
from pykraft.lab import jars
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.toolkit.migration.progress.hazards import STALE_CONFIGS_SINCE
from tests.support.jvm import quick_java
from tests.support.profile import chosen, seeds
from tests.support.situations import reached
from tests.toolkit.migration.histories import History

TOPICS = "orders", "events", "a.b"
KEYS = "retention.ms", "cleanup.policy", "segment.ms"
TIMEOUT_S = 300


def draw(rng):
    """Return a history, and the number of its records that precede the copy."""
    history = History()
    users = [
        "".join(rng.choices("abcXYZ019@-é\U0001f600", k=rng.randint(1, 9)))
        for _ in range(rng.choice([2, 4, 13, 25, 60]))
    ]
    for user in rng.sample(users, rng.choice([0, 0, 1, 2])):
        history.add_user(user)
    before_copy = len(history.records)
    history.delta.add(BeginTransactionRecord(), history.image.offset)
    for user in rng.sample(users, len(users) - rng.randrange(3)):
        history.add_user(user)
    for _ in range(rng.randrange(30)):
        topic, user, mechanism = rng.choice(TOPICS), rng.choice(users), rng.choice([1, 1, 2])
        if rng.random() < 0.4:
            has_credential = (mechanism, user) in history.image.scram
            (history.delete_user if has_credential else history.add_user)(user, mechanism)
        elif topic not in history.image.topics_by_name:
            history.create(topic)
        elif rng.random() < 0.3:
            history.delete(topic)
        else:
            history.configure(topic, rng.choice(KEYS), rng.choice([None, "1", "2"]))
    return history, before_copy


def repair(history):
    """Make the repair that each finding advises."""
    for topic, keys in list(history.delta.stale_configs.items()):
        is_deleted = topic not in history.image.topics_by_name
        if is_deleted:
            history.create(topic)
        for key in sorted(keys):
            history.configure(topic, key, "default")
            history.configure(topic, key, None)
        if is_deleted:
            history.delete(topic)
    for mechanism, users in history.delta.scram.items():
        for user in users.fatal_removals():
            history.add_user(user, mechanism)


def replayed_by_kafka(version, drawn):
    """Return for each history (wrong keys by topic, mechanisms with wrong users) after Kafka's replay."""
    lines = []
    for history, before_copy in drawn:
        records = [base64.b64encode(encode_record(record, 0)).decode() for record in history.records]
        lines.append(json.dumps([records[:before_copy], records[before_copy:]]))
    command = [*quick_java(), "-cp", jars.ensure(version), str(Path(__file__).with_name("DeltaOracle.java"))]
    output = subprocess.check_output(command, input="\n".join(lines).encode(), timeout=TIMEOUT_S)
    images = map(json.loads, output.splitlines())
    return [mistakes(history.image, kafkas) for (history, _), kafkas in zip(drawn, images, strict=True)]


def mistakes(image, kafkas):
    wrong_keys = {}
    for topic in TOPICS:
        if differing := kafkas["configs"].get(topic, {}).items() ^ image.topic_configs(topic).items():
            wrong_keys[topic] = {key for key, _ in differing}
    return wrong_keys, {
        name
        for code, name in SCRAM_MECHANISMS.items()
        if set(kafkas["users"].get(name, ())) != {key.user for key in image.scram if key.mechanism == code}
    }


@pytest.mark.reaches("a recreated topic blocks", "a deleted user blocks", "a deleted user does no harm")
@pytest.mark.parametrize("version", chosen("3.9.1", nightly=["3.7.2", "3.8.1"]))
def test_a_history_blocks_exactly_if_kafka_replays_it_wrongly_and_the_advised_repair_ends_that(version):
    is_old = Release.from_text(version).metadata_versions[-1] < STALE_CONFIGS_SINCE
    drawn, repaired = ([draw(Random(seed)) for seed in seeds(1_000, nightly=10_000)] for _ in range(2))
    for history, _ in repaired:
        repair(history)
        assert history.findings() == {}
    results = replayed_by_kafka(version, drawn + repaired)
    assert results[len(drawn) :] == [({}, set())] * len(repaired)
    for (history, _), (wrong_keys, wrong_mechanisms) in zip(drawn, results, strict=False):
        blocked = {
            id_.split(":")[2]
            for id_, severity in history.findings(are_nodes_old=is_old).items()
            if severity == "blocker"
        }
        assert blocked == (wrong_keys.keys() & history.image.topics_by_name.keys()) | wrong_mechanisms
        assert wrong_keys == ({} if is_old else history.delta.stale_configs)
        reached("a recreated topic blocks", any(id_.startswith("replayed-log:topic") for id_ in history.findings()))
        reached("a deleted user blocks", bool(wrong_mechanisms))
        reached(
            "a deleted user does no harm", not wrong_mechanisms and not all(history.delta.scram[1].changes.values())
        )
