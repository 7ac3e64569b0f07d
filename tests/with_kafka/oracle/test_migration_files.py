"""If a migration passes its dry run, Kafka 3.9's KafkaConfig accepts every properties file that it writes.

One JVM reads the files of 120 clusters, or of 1,000 with PYKRAFT_PROFILE=nightly.
"""

from __future__ import annotations

from collections import Counter

import pytest

from pykraft.config.properties import LATIN_1
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode
from pykraft.migration_tools.setting_readers import TOPIC_DEFAULTS, TOPICS, Carry, group_of
from tests.migration_tools.orchestrator.generated_clusters import generate
from tests.support.profile import FIRST_SEED, NIGHTLY
from tests.with_kafka.oracle.config_oracle import read_by_kafka

CLUSTERS = 1_000 if NIGHTLY else 120


@pytest.fixture(scope="module")
def oracle(tmp_path_factory):
    """Generate the properties files of random clusters, and have Kafka 3.9.1 validate them.

    Return Kafka's config keys, its result for each file, and counts of the clusters with and without blockers.
    """
    directory, paths, outcomes = tmp_path_factory.mktemp("files"), [], Counter()
    for seed in range(FIRST_SEED, FIRST_SEED + CLUSTERS):
        cluster, is_planned = generate(seed)
        is_refused, files = bool(cluster.blockers()), cluster.files
        outcomes["by plan" if is_planned else "by hand", "refused" if is_refused else "passed"] += 1
        for node_id, node in cluster.nodes.items():
            # A controller's file in ZOOKEEPER mode is the one that `format` reads.
            for mode in Mode if not is_refused else [Mode.ZOOKEEPER] if node.kind is Kind.BROKER else []:
                paths.append(directory / f"{seed}-{node_id}-{mode.name}.properties")
                paths[-1].write_bytes(files.text_for(node_id, mode).encode(LATIN_1))
    keys, *verdicts = read_by_kafka("3.9.1", paths)
    return keys, dict(zip(paths, verdicts, strict=True)), outcomes


def test_kafka_accepts_every_properties_file_that_passes_the_dry_run(oracle):
    _, verdicts, outcomes = oracle
    print(f"{CLUSTERS} clusters, {len(verdicts)} files: {dict(outcomes)}")  # noqa: T201 - figures for the docs
    assert {path.name: verdict["rejected"] for path, verdict in verdicts.items() if "rejected" in verdict} == {}
    assert outcomes["by plan", "refused"] == 0
    assert min(outcomes["by hand", "refused"], outcomes["by hand", "passed"]) > CLUSTERS / 10


def test_the_table_of_migration_settings_classifies_every_kafka_config(oracle):
    keys = oracle[0]
    assert len(keys["keys"]) > 300
    assert [key for key in keys["keys"] if group_of(key) is None] == []
    defaults = set(keys["topic defaults"])
    assert {key for key in keys["keys"] if group_of(key) is TOPIC_DEFAULTS} == defaults - set(TOPICS.patterns.split())
    assert all(group_of(key).carry is not Carry.NOTHING for key in defaults)
