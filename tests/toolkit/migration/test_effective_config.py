"""Tests the dry-run checks that depend on dynamic broker configs or on the nodes' Kafka releases."""

from random import Random

import pytest

from pykraft.core.controller.releases import Release
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.core.migration.passwords import EncryptingPasswordEncoder
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, parse
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.effective_config import EffectiveConfig, LiveSettings
from tests.toolkit.migration.images import image_of
from tests.toolkit.migration.orchestrator.generated_clusters import MAP, ZOOKEEPER, cluster_of, planned

UNCLEAN = "unclean.leader.election.enable"
SECRET = "password.encoder.secret"
STORE = "listener.name.ssl.ssl.keystore."
LISTENERS = "PLAINTEXT://b1:9092,SSL://b1:9094"
CONTROLLER = (
    "process.roles=controller\nnode.id=3000\ncontroller.quorum.voters=3000@c:9093\n"
    f"controller.listener.names=CONTROLLER\nlisteners=CONTROLLER://c:9093\n{MAP}=CONTROLLER:PLAINTEXT\n"
)


def broker(id_, lines="", version="3.9"):
    return (
        f"broker.id={id_}\nzookeeper.connect={ZOOKEEPER}\ninter.broker.protocol.version={version}\n"
        f"listeners={LISTENERS.replace('b1', f'b{id_}')}\n"
        f"ssl.keystore.location=/old\nssl.keystore.password=old\n{lines}"
    )


def encrypted(password, secret="s"):
    return EncryptingPasswordEncoder(secret, Random(1)).encode(password)


def found(cluster, dynamic=None, **facts):
    cluster.facts.broker_configs = dynamic or {}
    for name, value in facts.items():
        setattr(cluster.facts, name, value)
    return {each.id: str(each.severity) for each in cluster.findings()}


def test_valid_dynamic_configs_override_the_properties_file_including_synonymous_keys():
    dynamic = {
        "": {"log.retention.minutes": "5", "log.retention.ms": "2", "num.io.threads": "9", "listeners": "A://:1"},
        "1": {"num.io.threads": "10", "num.partitions": "7", "log.cleaner.threads": "many"},
    }
    file = parse("log.retention.hours=1\nnum.io.threads=8\n")
    running = EffectiveConfig(file, 1, LiveSettings(dynamic, {18_000: 10_000})).running
    assert running == {"log.retention.ms": "2", "num.io.threads": "10", "zookeeper.session.timeout.ms": "10000"}


@pytest.mark.parametrize(
    ("lines", "dynamic", "expected"),
    [
        ("", {"listeners": LISTENERS.replace(",", ", ").lower(), "advertised.listeners": LISTENERS}, {}),
        (
            "",
            {"advertised.listeners": LISTENERS.replace("b1", "lb")},
            {"dynamic-differs:advertised.listeners": "blocker"},
        ),
        ("", {MAP: "PLAINTEXT:PLAINTEXT,SSL:SSL"}, {f"dynamic-hides:{MAP}": "blocker"}),
        ("", {MAP: "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL"}, {f"dynamic-hides:{MAP}": "blocker"}),
        ("", {MAP: "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"}, {}),
        ("", {f"{STORE}location": "/old"}, {}),
        ("", {f"{STORE}location": "/new"}, {f"dynamic-differs:{STORE}location": "blocker"}),
        ("", {"listener.name.plaintext.ssl.keystore.location": "/new", "ssl.keystore.location": "/ignored"}, {}),
        (f"{SECRET}=s\n", {f"{STORE}password": encrypted("old")}, {}),
        (f"{SECRET}=s\n", {f"{STORE}password": encrypted("new")}, {f"dynamic-differs:{STORE}password": "blocker"}),
        (f"{SECRET}=t\n", {f"{STORE}password": encrypted("new")}, {f"dynamic-at-start:{STORE}password": "warning"}),
        ("", {"ssl.client.auth": "required"}, {"dynamic-differs:ssl.client.auth": "blocker"}),
        ("", {"ssl.client.auth": "none", "sasl.enabled.mechanisms": "PLAIN"}, {}),
        (
            "ssl.client.auth=required\n",
            {"listener.name.ssl.ssl.client.auth": "required"},
            {"dynamic-differs:listener.name.ssl.ssl.client.auth": "blocker"},
        ),
        ("", {"listener.name.ssl.max.connections": "5", "log.cleaner.threads": "2", "x.y": "z"}, {}),
        (
            "",
            {"num.recovery.threads.per.data.dir": "2"},
            {"dynamic-differs:num.recovery.threads.per.data.dir": "warning"},
        ),
    ],
    ids=lambda value: str(value)[:40],
)
def test_a_dynamic_config_is_reported_if_a_restart_would_change_the_brokers_effective_value(lines, dynamic, expected):
    assert found(planned({1: broker(1, lines)}), {"1": dynamic}) == expected


def test_dynamically_configured_listeners_are_reported_even_without_properties_files():
    facts = SurveyedCluster(broker_configs={"1": {"listeners": LISTENERS, "num.io.threads": "9"}})
    assert [each.id for each in check_properties({}, facts)] == ["dynamic-at-start:listeners"]


def test_a_rotated_key_store_is_reported_only_for_a_broker_that_is_not_yet_in_kraft_mode():
    cluster = planned({1: broker(1), 2: broker(2)})
    nodes = cluster.nodes | {
        id_: NodeProperties(Kind.BROKER, cluster.files.text_for(id_, mode), broker(id_))
        for id_, mode in {1: Mode.KRAFT, 2: Mode.MIGRATION}.items()
    }

    def ids(owner):
        live = LiveSettings({owner: {f"{STORE}location": "/new"}})
        return [each.id for each in ClusterFiles(nodes, cluster.plan, {}, live).restart_findings()]

    assert (ids("1"), ids("2")) == ([], [f"dynamic-differs:{STORE}location"])


def test_the_brokers_effective_settings_are_added_to_a_handwritten_controller_properties_file():
    cluster = cluster_of({1: broker(1, "zookeeper.session.timeout.ms=90000\n")}, {3000: CONTROLLER})
    live = LiveSettings({"": {"min.insync.replicas": "2"}, "1": {UNCLEAN: "true"}}, {90_000: 40_000})
    added = parse(ClusterFiles(cluster.nodes, cluster.plan, {}, live).text_for(3000, Mode.MIGRATION))
    assert (added[UNCLEAN], added["broker.session.timeout.ms"]) == ("true", "40000")
    assert "min.insync.replicas" not in added
    assert found(cluster, live.dynamic, granted_ms=live.granted_ms) == {}
    assert found(cluster, {"": {UNCLEAN: "false"}, "1": {UNCLEAN: "true"}})[f"per-broker-config:{UNCLEAN}"] == "blocker"


def test_broker_session_timeout_is_compared_with_the_granted_zookeeper_timeout_not_the_requested():
    files = (
        {1: broker(1, "zookeeper.session.timeout.ms=90000\n")},
        {3000: f"{CONTROLLER}broker.session.timeout.ms=40000"},
    )
    results = [list(found(cluster_of(*files), granted_ms=each)) for each in ({}, {90_000: 40_000}, {90_000: 60_000})]
    assert results == [[], [], ["controller-value:broker.session.timeout.ms"]]


def test_differing_broker_settings_are_only_a_warning_if_a_cluster_wide_config_overrides_them():
    cluster, id_ = (
        planned({1: broker(1, "min.insync.replicas=2\n"), 2: broker(2)}),
        "brokers-differ:min.insync.replicas",
    )
    assert (found(cluster), found(cluster, {"": {"min.insync.replicas": "2"}})) == ({id_: "blocker"}, {id_: "warning"})


@pytest.mark.parametrize(("owners", "severity"), [((), "warning"), ((1,), "warning"), ((1, 2), "blocker")])
def test_differing_encoder_secrets_are_a_blocker_only_if_both_brokers_have_encrypted_configs(owners, severity):
    cluster = cluster_of({id_: broker(id_, f"{SECRET}=s{id_}\n") for id_ in (1, 2)}, {3000: f"{CONTROLLER}{SECRET}=s1"})
    secrets = [f"/config/brokers/{id_}: {STORE}password" for id_ in owners]
    assert found(cluster, secrets=secrets) == {f"not-the-same:{SECRET}": severity}


def test_a_redacted_encoder_secret_is_only_a_warning_if_no_config_is_encrypted():
    cluster = cluster_of({1: broker(1, f"{SECRET}=s\n")}, {3000: CONTROLLER})
    cluster = cluster._replace(nodes={id_: node.without_secrets() for id_, node in cluster.nodes.items()})
    assert found(cluster) == {f"controller-setting:{SECRET}": "warning"}


def test_acls_in_zookeeper_are_only_a_warning_if_no_broker_has_an_authorizer():
    assert [*found(planned({1: broker(1)}), has_acls=True).values()] == ["warning"]
    assert "authorizer" in [
        each.code for each in check_properties({"c": parse(CONTROLLER)}, SurveyedCluster(has_acls=True))
    ]


@pytest.mark.parametrize(
    ("facts", "name", "last", "severity"),
    [
        ({"unclean_topics": ["t"]}, UNCLEAN, 8, "blocker"),
        (
            {"client_entities": {"/config/users/a": ["controller_mutation_rate"]}},
            "controller_mutation_rate",
            4,
            "blocker",
        ),
        ({"client_entities": {"/config/users/a": ["producer_byte_rate"]}}, "quotas", 4, "warning"),
        ({"client_entities": {"/config/users/CN%3Da": ["SCRAM-SHA-256"]}}, "entity-names", 5, "warning"),
        ({"client_entities": {"/config/clients/<default>": ["producer_byte_rate"]}}, "entity-names", 5, "warning"),
        ({"has_acls": True}, "acls", 4, "warning"),
        ({"secrets": [f"/config/brokers/1: {STORE}password"]}, "secrets", 4, "warning"),
        ({"has_producer_ids": True}, "producer-ids", 5, "warning"),
        ({"deleted_topics": ["t"]}, "pending-deletions", 5, "warning"),
    ],
)
def test_a_limitation_of_older_controllers_is_reported_only_for_the_affected_releases(facts, name, last, severity):
    cluster, id_ = planned({1: broker(1, version="3.4")}), f"controller-release:{name}"
    assert id_ not in found(cluster)
    assert found(cluster, **facts)[id_] == "warning"
    assert found(cluster, controllers_release=Release(3, last))[id_] == severity
    assert id_ not in found(cluster, controllers_release=Release(3, last + 1))


def test_the_migration_limitations_of_brokers_before_3_8_are_reported():
    def ids(version):
        return list(found(planned({1: broker(1, "log.dirs=/a,/b\n", version)})))

    assert ("broker-release:second-attempt" in ids("3.6"), ids("3.7"), ids("3.8")) == (
        True,
        ["broker-release:second-attempt", "broker-release:log.dirs"],  # The brokers may run 3.7.0.
        [],
    )


def test_unclean_elections_that_are_enabled_after_the_copy_get_a_warning():
    files, image = planned({1: broker(1, version="3.8")}).files, image_of(ZkMigrationState.MIGRATION)
    image.apply(TopicRecord(name="late", topic_id=b"7" * 16), 90, 1)
    assert files.ignored_settings(image, Release(3, 8)) == []
    image.apply(ConfigRecord(resource_type=ResourceType.TOPIC, resource_name="late", name=UNCLEAN, value="TRUE"), 91, 1)
    (finding,) = files.ignored_settings(image, Release(3, 8))
    assert (finding.id, finding.severity, "late" in finding.problem) == (
        f"controller-release:{UNCLEAN}",
        "warning",
        True,
    )
