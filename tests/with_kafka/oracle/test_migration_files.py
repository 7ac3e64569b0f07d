"""Compares the checks of a migration with Kafka 3.9's KafkaConfig, on pykraft's properties files and on operators'.

One JVM reads the files of 120 clusters, or of 1,000 with PYKRAFT_PROFILE=nightly.
"""

from collections import Counter
from typing import NamedTuple

import pytest

from pykraft.config.errors import ConfigError
from pykraft.config.properties import LATIN_1, Properties
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, SettingsError, mode_of, parse
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.settings.setting_readers import TOPIC_DEFAULTS, TOPICS, Carry, group_of
from tests.support.profile import FIRST_SEED, MANY_EXAMPLES
from tests.toolkit.migration.orchestrator.generated_clusters import generate
from tests.toolkit.migration.orchestrator.operators_files import CONNECT, FLAG, operators_nodes
from tests.with_kafka.oracle.config_oracle import read_by_kafka

CLUSTERS = 1_000 if MANY_EXAMPLES else 120


class Oracle(NamedTuple):
    """Kafka's config keys and its verdict on each text.

    `own` has the texts that pykraft writes, `outcomes` counts the clusters with and without blockers, and
    `by_hand` has the nodes that an operator has migrated.
    """

    keys: dict
    verdicts: dict
    own: list
    outcomes: Counter
    by_hand: list

    def rejection(self, text):
        """Return why Kafka rejects a file, or None. An empty address passes KafkaConfig, but not ZooKeeper's client."""
        verdict, config = self.verdicts[text], parse(text)
        if verdict.get("mode") in ("ZOOKEEPER", "MIGRATION") and not config.is_set(CONNECT):
            return f"{CONNECT} is empty"
        return verdict.get("rejected")


@pytest.fixture(scope="module")
def oracle(tmp_path_factory):
    """Generate the properties files of random clusters, and have Kafka 3.9.1 validate them."""
    own, outcomes, by_hand = [], Counter(), []
    seed = FIRST_SEED
    while outcomes["by plan", "passed"] + outcomes["by hand", "passed"] < CLUSTERS:
        cluster, is_planned = generate(seed)
        is_refused, files = bool(cluster.blockers()), cluster.files
        outcomes["by plan" if is_planned else "by hand", "refused" if is_refused else "passed"] += 1
        for node_id, node in cluster.nodes.items():
            # A controller's file in ZOOKEEPER mode is the one that `format` reads.
            modes = Mode if not is_refused else [Mode.ZOOKEEPER] if node.kind is Kind.BROKER else []
            own += [files.text_for(node_id, mode) for mode in modes]
        by_hand += [] if is_refused else operators_nodes(cluster, seed)
        seed += 1
    texts = [*own, *(text for each in by_hand for text in (each.node.text, *rollback_of(each)[0]))]
    directory = tmp_path_factory.mktemp("files")
    paths = {text: directory / f"{number}.properties" for number, text in enumerate(dict.fromkeys(texts))}
    for text, path in paths.items():
        path.write_bytes(text.encode(LATIN_1))
    keys, *verdicts = read_by_kafka("3.9.1", paths.values())
    return Oracle(keys, dict(zip(paths, verdicts, strict=True)), own, outcomes, by_hand)


def rollback_of(each):
    """Return the files that a node's rollback writes, and the blockers of its dry run.

    There are neither if the command ends with an error: the file shows no mode, or the backup is not of ZooKeeper mode.
    """
    try:
        texts, files = each.rollback_files(), each.files()
    except ConfigError, SettingsError:
        return [], []
    return texts, [found for mode in each.rollback_modes() for found in files.start_blockers(each.node_id, mode, None)]


def preflight(text):
    return check_properties({"file": Properties(text)})


def require_examples(counts, *situations):
    print(f"{CLUSTERS} clusters: {dict(counts)}")  # noqa: T201 - shows how often each situation occurred
    assert [each for each in situations if counts[each] < CLUSTERS // 100] == []


def test_kafka_accepts_every_properties_file_that_passes_the_dry_run(oracle):
    assert {text: oracle.rejection(text) for text in oracle.own if oracle.rejection(text)} == {}
    assert oracle.outcomes["by plan", "refused"] == 0
    assert min(oracle.outcomes["by hand", "refused"], oracle.outcomes["by hand", "passed"]) > CLUSTERS / 10


def test_the_preflight_blocks_each_file_of_an_operator_that_kafka_rejects(oracle):
    """It may only warn about the listeners of a file that sets none. It does not check a finalized controller."""
    missed, counts = [], Counter()
    for each in oracle.by_hand:
        text = each.node.text
        if (each.node.kind, each.stage) == (Kind.CONTROLLER, Mode.KRAFT) or not (reason := oracle.rejection(text)):
            continue
        counts[each.node.kind, each.stage.name] += 1
        new = set(preflight(text)) - set(preflight(each.right))
        warns = not parse(text).is_set("listeners") and {"listener-protocol-map", "no-listeners"} & {
            finding.code for finding in new
        }
        if not blockers(new) and not warns:
            missed.append((reason, text))
    assert missed == []
    require_examples(counts, ("broker", "MIGRATION"), ("broker", "KRAFT"), ("controller", "MIGRATION"))


def test_kafka_rejects_each_file_with_which_the_preflight_says_that_it_does_not_start(oracle):
    texts = {each.node.text for each in oracle.by_hand} | {*oracle.own}
    claims = [(text, str(found)) for text in texts for found in preflight(text) if "Kafka does not start" in str(found)]
    # Kafka parses a login only when it opens the listener, so KafkaConfig cannot confirm those claims.
    claims = [claim for claim in claims if not claim[1].endswith("sasl.jaas.config")]
    assert [claim for claim in claims if not oracle.rejection(claim[0])] == []
    require_examples(Counter(claims=len(claims)), "claims")


def test_a_nodes_mode_is_the_one_in_which_kafka_starts_it(oracle):
    modes = {text: verdict["mode"] for text, verdict in oracle.verdicts.items() if "mode" in verdict}
    assert [text for text, mode in modes.items() if mode_of(parse(text)).name != mode] == []
    counts = Counter((mode, parse(text).get(FLAG)) for text, mode in modes.items())
    require_examples(counts, ("KRAFT", "true"), ("KRAFT", "false"), ("MIGRATION", "true"), ("ZOOKEEPER", None))


def test_the_dry_run_refuses_a_rollback_exactly_if_kafka_rejects_one_of_its_files(oracle):
    wrong, counts = [], Counter()
    for each in oracle.by_hand:
        texts, refusals = rollback_of(each)
        rejections = list(filter(None, map(oracle.rejection, texts)))
        counts["refused" if refusals else "passed" if texts else "nothing to write, or an error"] += 1
        if bool(rejections) != bool(refusals):
            wrong.append((rejections, list(map(str, refusals)), texts))
    assert wrong == [], [each[:2] for each in wrong]
    require_examples(counts, "refused", "passed")


def test_a_rolled_back_broker_has_the_zookeeper_settings_that_it_lost_in_kraft_mode(oracle):
    def zookeeper_settings(text):
        return {key: value for key, value in parse(text).items() if key.startswith("zookeeper.") and key != FLAG}

    counts = Counter()
    for each in oracle.by_hand:
        if each.node.kind is not Kind.BROKER or not (texts := rollback_of(each)[0]):
            continue
        expected, backup = zookeeper_settings(each.node.text), zookeeper_settings(each.node.before)
        is_kraft = len(texts) == 2
        if is_kraft:
            address = expected.get(CONNECT) or backup.get(CONNECT)
            expected = backup | expected | ({CONNECT: address} if address else {})
        counts["restored" if is_kraft else "removed"] += bool(backup.keys() - parse(each.node.text).keys())
        assert zookeeper_settings(texts[-1]) == expected, each.node
    require_examples(counts, "restored", "removed")


def test_the_table_of_migration_settings_classifies_every_kafka_config(oracle):
    keys = oracle.keys
    assert len(keys["keys"]) > 300
    assert [key for key in keys["keys"] if group_of(key) is None] == []
    defaults = set(keys["topic defaults"])
    assert {key for key in keys["keys"] if group_of(key) is TOPIC_DEFAULTS} == defaults - set(TOPICS.patterns.split())
    assert all(group_of(key).carry is not Carry.NOTHING for key in defaults)
