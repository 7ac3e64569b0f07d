"""Tests the nodes' properties files: inherited settings, dry-run blockers, and restoration by a rollback."""

from random import Random

import msgspec
import pytest

from pykraft.common.address import HostPort
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.findings import finding_id
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum, controller_files
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, differences, parse
from tests.security.kdc import with_keytab
from tests.toolkit.migration.orchestrator.generated_clusters import (
    ACL_AUTHORIZER,
    MAP,
    PASSWORD,
    PLAIN,
    STANDARD_AUTHORIZER,
    ZOOKEEPER,
    cluster_of,
    generate,
    planned,
)

BROKER = f"zookeeper.connect={ZOOKEEPER}\ninter.broker.protocol.version=3.9\nlisteners=PLAINTEXT://b{{id}}:9092\n"
CONTROLLER = f"""\
process.roles=controller
node.id=3000
controller.quorum.voters=3000@c:9093
controller.listener.names=CONTROLLER
listeners=CONTROLLER://c:9093
{MAP}=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
"""
SASL_BROKER = f"""\
listeners=INTERNAL://b{{id}}:9092
{MAP}=INTERNAL:SASL_PLAINTEXT
inter.broker.listener.name=INTERNAL
sasl.enabled.mechanisms=PLAIN
sasl.mechanism.inter.broker.protocol=PLAIN
listener.name.internal.plain.sasl.jaas.config={PLAIN}
"""
LOGIN_KEY = "listener.name.controller.plain.sasl.jaas.config"
SASL_LISTENER = (
    f"{MAP}=CONTROLLER:SASL_PLAINTEXT\nsasl.enabled.mechanisms=PLAIN\nsasl.mechanism.controller.protocol=PLAIN\n"
)
SASL_CONTROLLER = f"{SASL_LISTENER}{LOGIN_KEY}={PLAIN}\n"
CLIENT = f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN}\n"
ACLS = f"authorizer.class.name={ACL_AUTHORIZER}\nsuper.users=User:kafka\n"
ALL = "nodes/broker-1001.properties,nodes/broker-1002.properties,nodes/controller-3000.properties"
BROKERS, C3000 = ALL.rsplit(",", 1)
THERE_AND_BACK = (
    (Kind.CONTROLLER, Mode.MIGRATION),
    (Kind.BROKER, Mode.MIGRATION),
    (Kind.BROKER, Mode.KRAFT),
    (Kind.CONTROLLER, Mode.KRAFT),
    (Kind.CONTROLLER, Mode.MIGRATION),
    (Kind.BROKER, Mode.MIGRATION),
    (Kind.CONTROLLER, Mode.ZOOKEEPER),
    (Kind.BROKER, Mode.ZOOKEEPER),
)


def brokers(lines="", second=""):
    texts = {1001: BROKER + lines, 1002: BROKER + lines + second}
    return {node_id: text.replace("{id}", str(node_id)) for node_id, text in texts.items()}


def by_hand(broker="", controller="", client=None, second="", **plan_options):
    return cluster_of(brokers(broker, second), {3000: CONTROLLER + controller}, client, **plan_options)


def with_agents(cluster):
    reports = {node_id: node.without_secrets() for node_id, node in cluster.nodes.items()}
    return cluster._replace(nodes=reports, plan=msgspec.structs.replace(cluster.plan, agents=True))


def change(cluster, kind, mode):
    """Rewrite the properties of all nodes of `kind` for `mode`, keeping the originals as the orchestrator does."""
    files = cluster._replace(nodes=dict(cluster.nodes)).files
    for node_id, node in list(cluster.nodes.items()):
        if node.kind is kind:
            cluster.nodes[node_id] = NodeProperties(kind, files.text_for(node_id, mode), node.original())


def edit(cluster, node_id, old, new):
    node = cluster.nodes[node_id]
    assert old in node.text
    cluster.nodes[node_id] = msgspec.structs.replace(node, text=node.text.replace(old, new))


def test_a_controller_inherits_the_brokers_cluster_settings():
    lines = (
        "num.partitions=6\ndelete.topic.enable = false \nlog.retention.hours=1\nnum.replica.fetchers=4\n"
        "delegation.token.master.key=hush\nzookeeper.set.acl=true\nzookeeper.session.timeout.ms=30000\n"
        "create.topic.policy.class.name=rules.Names\nrules.prefix=shop\nrsm.config.bucket=b\n"
    )
    cluster = by_hand(lines, "log.retention.ms=3600000\n")
    assert cluster.blockers() == []
    assert "plugin:create.topic.policy.class.name" in [finding.id for finding in cluster.findings()]
    assert differences(cluster.nodes[3000].text, cluster.files.text_for(3000, Mode.MIGRATION)) == [
        "+ broker.session.timeout.ms=30000",
        "+ create.topic.policy.class.name=rules.Names",
        "+ delegation.token.secret.key=[hidden]",
        "+ delete.topic.enable=false",
        "+ num.partitions=6",
        "+ rules.prefix=[hidden]",
        f"+ zookeeper.connect={ZOOKEEPER}",
        "+ zookeeper.metadata.migration.enable=true",
        "+ zookeeper.set.acl=true",
    ]
    change(cluster, Kind.CONTROLLER, Mode.MIGRATION)
    edit(cluster, 1001, "num.partitions=6", "num.partitions=7")
    final = parse(cluster.files.text_for(3000, Mode.KRAFT))
    assert (final["num.partitions"], [key for key in final if key.startswith("zookeeper.")]) == ("6", [])


@pytest.mark.parametrize(
    ("cluster", "expected"),
    [
        (by_hand("num.partitions=6\n", "num.partitions=06\n", second="delete.topic.enable=TRUE\n"), []),
        (by_hand("num.partitions=6\n", "num.partitions=3\n"), ["controller-value:num.partitions"]),
        (by_hand("", "delete.topic.enable=false\n"), ["controller-value:delete.topic.enable"]),
        (by_hand(second="num.partitions=6\n"), ["brokers-differ:num.partitions"]),
        (by_hand("", "num.partitions=6\n", second="num.partitions=6\n"), []),
        (by_hand(second="log.retention.hours=1\n"), []),
        (by_hand(ACLS), [finding_id("cluster-action", "command_config", *ALL.split(",")) + ":User:ANONYMOUS"]),
        (by_hand(ACLS, "super.users=User:kafka;User:ANONYMOUS\n"), [f"anonymous-clients:{C3000}"]),
        (by_hand(ACLS + SASL_BROKER, "super.users=User:ANONYMOUS\n"), ["controller-value:super.users"]),
        (by_hand(ACLS + SASL_BROKER, "super.users=User:ANONYMOUS;User:kafka\n"), []),
        (by_hand(ACLS + SASL_BROKER, SASL_CONTROLLER, CLIENT), []),
        (by_hand(ACLS + SASL_BROKER, SASL_CONTROLLER), ["controller-protocol:command_config"]),
        (by_hand("", SASL_CONTROLLER, CLIENT.replace(PASSWORD, "x")), ["login-rejected:command_config:controllers"]),
        (
            by_hand(ACLS, SASL_CONTROLLER, CLIENT.replace('"kafka"', '"shop"').replace(PASSWORD, f"{PASSWORD}2")),
            ["cluster-action:command_config:User:shop"],
        ),
        (by_hand("", SASL_LISTENER, CLIENT), [f"no-login:{ALL}:{LOGIN_KEY}"]),
        (by_hand(f"{MAP}=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL\n"), [f"controller-protocol:{BROKERS}"]),
        (by_hand("", "listeners=CONTROLLER://0.0.0.0:9093\n"), []),
        (by_hand("", "num.io.threads=0\n"), [f"rejected-by-kafka:{C3000}:num.io.threads"]),
        (by_hand("", "num.io.threads=x\n"), [f"rejected-by-kafka:{C3000}:num.io.threads"]),
        (by_hand(release="3.8"), ["release-version:format"]),
        (
            by_hand("", "controller.quorum.voters=\ncontroller.quorum.bootstrap.servers=c:9093\n"),
            ["initial-voters:format"],
        ),
        (
            by_hand(second="config.providers=env\nauthorizer.class.name=${env:A}\n"),
            ["not-rewritable:nodes/broker-1002.properties"],
        ),
    ],
)
def test_the_dry_run_blocks_inconsistent_properties_files(cluster, expected):
    assert cluster.blockers() == expected


def test_a_broker_without_a_sasl_login_for_the_quorum_gets_the_controllers_login():
    own = parse(by_hand(SASL_BROKER, SASL_CONTROLLER, CLIENT).files.text_for(1001, Mode.KRAFT))
    assert (own["sasl.mechanism.controller.protocol"], own[LOGIN_KEY]) == ("PLAIN", PLAIN)
    cluster = by_hand("", SASL_CONTROLLER, CLIENT)
    assert cluster.blockers() == []
    assert parse(cluster.files.text_for(1001, Mode.MIGRATION))[LOGIN_KEY] == PLAIN.partition(" user_")[0] + ";"
    assert PASSWORD not in str(cluster.files.published_for(1001))


@pytest.mark.parametrize("line", ["", "broker.id=-1\n"])
def test_a_generated_broker_id_is_added_to_the_properties(line):
    cluster = by_hand(line)
    migrating = parse(cluster.files.text_for(1002, Mode.MIGRATION))
    assert (migrating["broker.id"], migrating["broker.id.generation.enable"]) == ("1002", "false")
    assert parse(cluster.files.text_for(1002, Mode.KRAFT))["node.id"] == "1002"
    cluster.nodes[1002] = cluster.nodes[1001]
    assert "wrong-file:nodes/broker-1002.properties" in cluster.blockers()


def test_a_control_plane_listener_named_controller_is_removed_in_kraft_mode():
    lines = (
        f"listeners=CONTROLLER://b{{id}}:9091,PLAINTEXT://b{{id}}:9092\n{MAP}=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
        "control.plane.listener.name=CONTROLLER\n"
    )
    cluster = by_hand(lines)
    assert cluster.blockers() == []
    assert parse(cluster.files.text_for(1001, Mode.KRAFT))["listeners"] == "PLAINTEXT://b1001:9092"
    assert parse(planned(brokers(lines)).nodes[3000].text)["controller.listener.names"] == "KRAFT"


def test_dynamic_configs_that_behave_differently_in_kraft_mode_are_reported():
    cluster = by_hand("listeners=PLAINTEXT://b{id}:9092,SSL://b{id}:9094\n")
    cluster.facts.broker_configs = {
        "1002": {"listener.name.removed.ssl.keystore.password": "x"},
        "": {"max.connections": "5", "min.insync.replicas": "2"},
        "1001": {"unclean.leader.election.enable": "true", "listener.name.ssl.ssl.keystore.password": "x"},
    }
    assert [finding.id for finding in cluster.findings()] == [
        "cluster-wide-config:max.connections",
        "per-broker-config:unclean.leader.election.enable",
        "dynamic-only:nodes/broker-1001.properties",
    ]


def test_an_alter_config_policy_blocks_a_migration_to_pykraft_controllers():
    cluster = by_hand("alter.config.policy.class.name=rules.Retention\n")
    controllers = msgspec.structs.replace(cluster.plan.controllers, restart="pykraft controller {properties} &")
    cluster = cluster._replace(plan=msgspec.structs.replace(cluster.plan, controllers=controllers))
    assert cluster.blockers() == ["not-obeyed:alter.config.policy.class.name"]


def test_a_running_controllers_missing_settings_are_reported_but_not_copied_from_the_brokers():
    cluster = by_hand(ACLS + "num.partitions=6\n", "zookeeper.metadata.migration.enable=true\n")
    files = ClusterFiles(cluster.nodes, cluster.plan, {3000: True})
    assert "controller-setting:num.partitions" in [finding.id for finding in files.findings(cluster.facts, None)]
    assert [finding.subject for finding in files.drift()] == ["authorizer.class.name", "super.users", "num.partitions"]
    assert STANDARD_AUTHORIZER not in files.text_for(3000, Mode.KRAFT)


def test_a_controller_whose_properties_file_was_reset_inherits_the_broker_settings_again():
    cluster = by_hand("num.partitions=6\n")
    cluster.nodes[3000] = NodeProperties(Kind.CONTROLLER, CONTROLLER + "# deployed\n", CONTROLLER)
    assert parse(cluster.files.text_for(3000, Mode.MIGRATION))["num.partitions"] == "6"


def test_agents_pass_broker_settings_to_controllers_except_for_secrets():
    cluster = by_hand(f"num.partitions=6\n#ssl.key.password={PASSWORD}\nldap.credentials={PASSWORD}\n")
    given = with_agents(cluster).files.published_for(3000)
    assert parse(cluster.nodes[3000].text_for(Mode.MIGRATION, given, ZOOKEEPER))["num.partitions"] == "6"
    assert cluster.nodes[1001].without_secrets().text == brokers("num.partitions=6\n")[1001]
    assert with_agents(by_hand(SASL_BROKER)).blockers() == [
        "controller-setting:listener.name.internal.plain.sasl.jaas.config"
    ]
    cluster = planned(brokers(ACLS + SASL_BROKER))
    assert with_agents(cluster).blockers() == []
    own = cluster.nodes[1001].text_for(Mode.MIGRATION, with_agents(cluster).files.published_for(1001), ZOOKEEPER)
    assert own == cluster.files.text_for(1001, Mode.MIGRATION)


def test_a_rollback_keeps_user_edits_to_settings_that_the_migration_changed():
    cluster = by_hand(SASL_BROKER + "zookeeper.ssl.keystore.password=old\nnum.partitions=6\n")
    expected = {node_id: dict(Properties(node.text)) for node_id, node in cluster.nodes.items()}
    for at, (kind, mode) in enumerate(THERE_AND_BACK):
        change(cluster, kind, mode)
        if at == 1:
            edit(cluster, 1001, "password=old", "password=new")
            edit(cluster, 1001, "CONTROLLER:PLAINTEXT", "CONTROLLER:PLAINTEXT,NEW:SSL")
            edit(cluster, 3000, "num.partitions=6", "num.partitions=8")
    expected[1001] |= {"zookeeper.ssl.keystore.password": "new", MAP: "INTERNAL:SASL_PLAINTEXT,NEW:SSL"}
    assert Properties(cluster.nodes[1001].text) == expected[1001]
    assert Properties(cluster.nodes[3000].text)["num.partitions"] == "8"


@pytest.mark.integration
def test_a_rollback_restores_properties_files_exactly_except_for_user_edits():
    restored = 0
    for seed in range(25):
        (cluster, _), rng = generate(seed), Random(seed)
        originals = {node_id: node.text for node_id, node in cluster.nodes.items()}
        edited, edited_at = rng.choice(list(originals)), rng.randrange(-6, 6)
        for at, (kind, mode) in enumerate(THERE_AND_BACK):
            change(cluster, kind, mode)
            if at == seed % len(THERE_AND_BACK):
                reports = [node.without_secrets() for node in cluster.nodes.values()]
                assert PASSWORD not in str([reports, *map(cluster.files.published_for, cluster.nodes)]), seed
            if at == edited_at:
                line = rng.choice(["# a note\n", "num.replica.fetchers=3\n"])
                node = cluster.nodes[edited]
                cluster.nodes[edited] = msgspec.structs.replace(node, text=line + node.text)
        for node_id, node in cluster.nodes.items():
            if node_id == edited and edited_at >= 0:
                assert node.text.startswith(line), seed
                assert Properties(node.text) == Properties(line + originals[node_id]), seed
            else:
                assert node.text == originals[node_id], seed
                restored += 1
    assert restored > 60


def test_the_plans_notes_list_each_controller_setting_that_reuses_a_brokers_principal():
    lines = SASL_BROKER.replace(PLAIN, with_keytab("kafka/b{id}@EXAMPLE", "keytab"))
    texts = brokers(lines.replace("=PLAIN\n", "=GSSAPI\n").replace(".plain.", ".gssapi."))
    configs = {f"b{node_id}": parse(text) for node_id, text in texts.items()}
    files = controller_files(configs, Quorum({3000: HostPort("c", 9093)}), ZOOKEEPER, PASSWORD)
    borrowed = [key for key, value in Properties(files.texts[3000]).items() if "kafka/b1001" in value]
    assert len(borrowed) == 2
    assert all(key in " ".join(files.notes) for key in borrowed)


LINK_TOPIC = "confluent.cluster.link.metadata.topic.enable=true\n"
BALANCER = "confluent.balancer.enable=true\n"
ZK_ACL = "confluent.authorizer.access.rule.providers=CONFLUENT, ZK_ACL\n"


def confluent_findings(cluster):
    return [(each.id, each.severity) for each in cluster.findings() if each.code == "confluent-server"]


@pytest.mark.parametrize("has_agents", [False, True])
@pytest.mark.parametrize(
    ("broker", "controller", "severity"),
    [
        (BALANCER, "", "warning"),
        (LINK_TOPIC, "", "warning"),
        (ZK_ACL, "", "blocker"),
        (LINK_TOPIC + ZK_ACL, LINK_TOPIC, "blocker"),
        ("authorizer.class.name=io.confluent.kafka.security.authorizer.ConfluentServerAuthorizer\n", "", "blocker"),
        (LINK_TOPIC + BALANCER, LINK_TOPIC, "warning"),
        ("confluent.support.customer.id=anonymous\n", "", None),
    ],
)
def test_confluent_server_settings_cause_a_warning_or_a_blocker(broker, controller, severity, has_agents):
    cluster = by_hand(broker, controller)
    if has_agents:
        cluster.nodes.update({node_id: node.without_secrets() for node_id, node in cluster.nodes.items()})
    assert confluent_findings(cluster) == ([("confluent-server", severity)] if severity else [])


@pytest.mark.parametrize("node_id", [3000, 1001])
def test_confluent_server_does_not_block_a_migration_that_has_begun(node_id):
    cluster = by_hand(BALANCER + ZK_ACL)
    node = cluster.nodes[node_id]
    cluster.nodes[node_id] = NodeProperties(node.kind, cluster.files.text_for(node_id, Mode.MIGRATION), node.text)
    assert confluent_findings(cluster) == [("confluent-server", "warning")]
