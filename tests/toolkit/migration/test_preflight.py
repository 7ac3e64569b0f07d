"""Tests the migration preflight's blockers and warnings by introducing problems into a healthy cluster."""

import json
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.zookeeper import ZooKeeperLogin, ZooKeeperSecurity
from pykraft.toolkit.migration.findings import Finding, Severity
from pykraft.toolkit.migration.preflight.properties import check_inputs, check_properties
from pykraft.toolkit.migration.preflight.tree import Survey, SurveyedCluster, check_zookeeper
from pykraft.toolkit.migration.settings.setting_readers import STANDARD_AUTHORIZER
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import CREATOR_ALL_WORLD_READ, PERM_ALL, PERM_READ, WORLD_ALL, ZkAcl
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, tree_from_json
from pykraft.zookeeper.errors import ZkCode
from tests.zookeeper.fixture_trees import tree_path

CONNECT = "zk:2181"
TOPIC = "/brokers/topics/orders"
SECRET = {"version": 1, "config": {"listener.name.sasl_ssl.ssl.keystore.password": "encrypted"}}


def recorded(name: str = "before") -> TreeDump:
    """Return a ZooKeeper tree that was recorded from a real cluster of three brokers."""
    return tree_from_json(tree_path(name).read_bytes(), name)


def put(tree: TreeDump, path: str, data: Any) -> None:
    content = data if data is None or isinstance(data, bytes) else json.dumps(data).encode()
    tree[path] = ZnodeDump(content, 0, ephemeral=False)


def change(tree: TreeDump, path: str, **fields: Any) -> None:
    found = json.loads(tree[path].data or b"{}")
    put(tree, path, found | fields)


def drop(tree: TreeDump, path: str) -> None:
    for each in [each for each in tree if each == path or each.startswith(path + "/")]:
        del tree[each]


def codes(findings: list[Finding], severity: Severity = Severity.BLOCKER) -> list[str]:
    return sorted({finding.code for finding in findings if finding.severity is severity})


def test_a_healthy_cluster_has_no_findings() -> None:
    findings, facts = check_zookeeper(Survey(tree=recorded(), acls={"/controller_epoch": WORLD_ALL}))
    assert findings == []
    assert sorted(facts.brokers) == [0, 1, 2]
    assert (facts.has_acls, bool(facts.tokens), facts.scram_users, facts.is_migrated) == (
        True,
        True,
        ["alice", "bob@EXAMPLE.COM"],
        False,
    )


TREE_CASES: dict[str, tuple[str, Callable[[TreeDump], None]]] = {
    "no cluster id": ("no-cluster-id", lambda tree: drop(tree, "/cluster/id")),
    "no brokers": ("no-brokers", lambda tree: drop(tree, "/brokers/ids")),
    "no epoch": ("no-controller-epoch", lambda tree: drop(tree, "/controller_epoch")),
    "epoch not a number": ("broken-znode", lambda tree: put(tree, "/controller_epoch", b"four")),
    "no controller": ("no-controller", lambda tree: drop(tree, "/controller")),
    "kraft controller": ("kraft-controller", lambda tree: change(tree, "/controller", kraftControllerEpoch=3)),
    "null migration": ("null-migration", lambda tree: put(tree, "/migration", None)),
    "migration of another version": ("null-migration", lambda tree: put(tree, "/migration", {"version": 1})),
    "stale migration": (
        "stale-migration",
        lambda tree: put(
            tree,
            "/migration",
            {
                "version": 0,
                "kraft_controller_id": 3000,
                "kraft_controller_epoch": 2,
                "kraft_metadata_offset": 9,
                "kraft_metadata_epoch": 2,
            },
        ),
    ),
    "topic without id": ("topic-without-id", lambda tree: change(tree, TOPIC, topic_id=None)),
    "topic id broken": ("topic-id-broken", lambda tree: change(tree, TOPIC, topic_id="no")),
    "topic id twice": (
        "topic-id-twice",
        lambda tree: change(
            tree, TOPIC, topic_id=json.loads(tree["/brokers/topics/under_score"].data or b"")["topic_id"]
        ),
    ),
    "topic not JSON": ("broken-znode", lambda tree: put(tree, TOPIC, b"{")),
    "config not JSON": ("broken-znode", lambda tree: put(tree, "/config/topics/orders", b"[")),
    "acl of an unknown kind": (
        "broken-znode",
        lambda tree: put(
            tree,
            "/kafka-acl/Topic/orders",
            {
                "version": 1,
                "acls": [{"principal": "User:a", "permissionType": "Perhaps", "operation": "Read", "host": "*"}],
            },
        ),
    ),
    "broker gone": ("broker-with-replicas-missing", lambda tree: drop(tree, "/brokers/ids/1")),
    "reassignment": ("reassignment", lambda tree: change(tree, TOPIC, adding_replicas={"0": [2]})),
    "reassignment asked for": ("reassignment", lambda tree: put(tree, "/admin/reassign_partitions", {"version": 1})),
    "state missing": ("partition-without-state", lambda tree: drop(tree, f"{TOPIC}/partitions/0/state")),
}


@pytest.mark.parametrize("case", TREE_CASES)
def test_the_preflight_reports_the_expected_blocker_for_each_problem_in_zookeeper(case: str) -> None:
    code, spoil = TREE_CASES[case]
    tree = recorded()
    spoil(tree)
    findings, _ = check_zookeeper(Survey(tree=tree))
    assert codes(findings) == [code]
    assert all(finding.problem and finding.remedy and finding.subject for finding in findings)


@pytest.mark.parametrize(
    ("own", "dynamic", "static", "is_warned"),
    [
        (None, None, None, False),
        (3, None, None, True),
        (2, None, None, False),
        (None, 3, "2", True),
        (None, 2, "3", False),
        (None, None, "3", True),
        (1, 3, "3", False),
    ],
)
def test_a_topic_with_no_more_replicas_than_min_isr_gets_a_warning(
    own: int | None, dynamic: int | None, static: str | None, is_warned: bool
) -> None:
    """min.insync.replicas comes from the topic, else the dynamic broker default, else server.properties."""
    tree = recorded()
    change(tree, TOPIC, partitions={"0": [0, 1, 2], "1": [0, 1, 2, 3]})
    for path, value in ((paths.topic_config("orders"), own), (paths.broker_config(None), dynamic)):
        config = {} if value is None else {"min.insync.replicas": str(value)}
        put(tree, path, {"version": 1, "config": config})
    _, facts = check_zookeeper(Survey(tree=tree))
    files = {"b.properties": {} if static is None else {"min.insync.replicas": static}}
    [*subjects] = [each.subject for each in check_properties(files, facts) if each.code == "no-spare-replica"]
    assert ("orders" in " ".join(subjects)) is is_warned


def test_a_topic_pending_deletion_gets_a_warning_and_is_not_validated() -> None:
    tree = recorded()
    put(tree, "/admin/delete_topics/orders", None)
    change(tree, TOPIC, topic_id=None)
    findings, _ = check_zookeeper(Survey(tree=tree))
    assert (codes(findings), codes(findings, Severity.WARNING)) == ([], ["pending-deletion"])


def test_unreadable_and_unwritable_znodes_are_reported() -> None:
    findings, _ = check_zookeeper(
        Survey(
            tree=recorded(),
            refused={"/config/users/alice": ZkCode.NO_AUTH},
            acls={"/controller": WORLD_ALL, "/controller_epoch": CREATOR_ALL_WORLD_READ},
        )
    )
    assert [(finding.code, finding.subject) for finding in findings] == [
        ("zookeeper-no-auth", "/config/users/alice"),
        ("zookeeper-acl", "/controller_epoch"),
    ]


def test_a_restrictive_znode_acl_is_a_blocker_unless_it_allows_the_configured_zookeeper_user() -> None:
    acls = {"/controller_epoch": (ZkAcl("sasl", "admin", PERM_ALL), ZkAcl("world", "anyone", PERM_READ))}
    for user, expected in (("admin", []), ("other", ["zookeeper-acl"])):
        security = ZooKeeperSecurity(login=ZooKeeperLogin(user, "secret"))
        findings, _ = check_zookeeper(Survey(tree=recorded(), acls=acls, security=security))
        assert codes(findings) == expected


def test_an_already_migrated_zookeeper_is_a_blocker() -> None:
    findings, facts = check_zookeeper(Survey(tree=recorded("after-migration")))
    assert codes(findings) == ["kraft-controller", "stale-migration"]
    assert facts.is_migrated


# -- properties --------------------------------------------------------------------------------------------------

PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="n" password="p" user_n="p";'
LOGIN = {
    "super.users": "User:n",
    "sasl.enabled.mechanisms": "PLAIN",
    "sasl.mechanism.controller.protocol": "PLAIN",
    "listener.name.controller.plain.sasl.jaas.config": PLAIN,
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
}
BROKER = {
    **LOGIN,
    "broker.id": "0",
    "zookeeper.connect": CONNECT,
    "inter.broker.protocol.version": "3.9",
    "zookeeper.metadata.migration.enable": "true",
    "controller.quorum.voters": "3000@c:9093",
    "controller.listener.names": "CONTROLLER",
    "listeners": "PLAINTEXT://:9092,SASL_PLAINTEXT://:9094",
    "log.dirs": "/data/1",
    "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
    "delegation.token.secret.key": "key",
}
CONTROLLER = {
    **LOGIN,
    "process.roles": "controller",
    "node.id": "3000",
    "zookeeper.connect": CONNECT,
    "zookeeper.metadata.migration.enable": "true",
    "controller.quorum.voters": "3000@c:9093",
    "controller.listener.names": "CONTROLLER",
    "listeners": "CONTROLLER://:9093",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "delegation.token.secret.key": "key",
    "inter.broker.protocol.version": "3.9-IV0",
}
FILES = {"b0": BROKER, "b1": {**BROKER, "broker.id": "1"}, "b2": {**BROKER, "broker.id": "2"}, "controller": CONTROLLER}


def facts(**changes: Any) -> SurveyedCluster:
    """Return the `SurveyedCluster` for the recorded znodes, with `replicas` emptied and `changes` overriding fields."""
    _, found = check_zookeeper(Survey(tree=recorded()))
    return msgspec.structs.replace(found, **{"replicas": {}, **changes})


def test_c27_the_preflight_reports_nothing_for_valid_properties_files() -> None:
    assert check_properties(FILES, facts(), CONNECT) == []
    assert check_properties(FILES) == []


@pytest.mark.parametrize(
    ("code", "file", "changes"),
    [
        ("migration-flag", "b0", {"zookeeper.metadata.migration.enable": None}),
        ("migration-flag", "controller", {"zookeeper.metadata.migration.enable": "false"}),
        ("zookeeper-connect", "b0", {"zookeeper.connect": None}),
        ("zookeeper-connect", "controller", {"zookeeper.connect": None}),
        ("chroot", "b0", {"zookeeper.connect": "zk:2181/kafka"}),
        ("broker-id", "b0", {"node.id": "7"}),
        ("broker-id", "b0", {"broker.id": "1001"}),
        ("id-clash", "b0", {"broker.id": "1"}),
        ("id-clash", "controller", {"node.id": "2", "controller.quorum.voters": "2@c:9093"}),
        ("quorum-voters", "b0", {"controller.quorum.voters": None}),
        ("quorum-voters", "b0", {"controller.quorum.voters": "c:9093"}),
        ("quorum-voters", "controller", {"node.id": "3001"}),
        ("controller-listener-names", "b0", {"controller.listener.names": None}),
        ("controller-listener-names", "b0", {"controller.listener.names": "PLAINTEXT"}),
        ("listener-protocol-map", "b0", {"listener.security.protocol.map": None}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "3.3"}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "2.8-IV1"}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "newest"}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "3.10"}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "3.9-IV7"}),
        ("inter-broker-protocol", "b0", {"inter.broker.protocol.version": "7.9"}),
        ("not-the-same", "b0", {"inter.broker.protocol.version": "3.8"}),
        ("not-the-same", "b0", {"password.encoder.secret": "a"}),
        ("metadata-version", "controller", {"inter.broker.protocol.version": "3.8"}),
        ("authorizer", "b0", {"authorizer.class.name": "kafka.security.auth.SimpleAclAuthorizer"}),
        ("authorizer", "b0", {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}),
        ("authorizer", "controller", {"authorizer.class.name": None}),
        ("delegation-tokens", "controller", {"delegation.token.secret.key": None}),
        ("kraft-mode-too-early", "b0", {"process.roles": "broker"}),
        ("zookeeper-left", "b0", {"process.roles": "broker"}),
        ("combined-node", "controller", {"process.roles": "broker,controller"}),
        ("node-id", "controller", {"node.id": None}),
    ],
)
def test_the_preflight_reports_the_expected_blocker_for_each_mistake_in_a_properties_file(
    code: str, file: str, changes: dict[str, str | None]
) -> None:
    changed = {key: value for key, value in {**FILES[file], **changes}.items() if value is not None}
    secrets = "password.encoder.secret" in changes
    other = {name: found | ({"password.encoder.secret": "b"} if secrets else {}) for name, found in FILES.items()}
    encrypted = ["/config/brokers/0: ssl.key.password"] * secrets
    findings = check_properties({**other, file: changed}, facts(secrets=encrypted), CONNECT)
    assert code in codes(findings), findings
    assert all(finding.problem and finding.remedy for finding in findings)


def changed_file(name: str, changes: dict[str, str | None]) -> dict[str, dict[str, str]]:
    """Return a copy of FILES with `changes` applied to the file `name`. A value of None removes the key."""
    return {**FILES, name: {key: value for key, value in {**FILES[name], **changes}.items() if value is not None}}


@pytest.mark.parametrize("directories", ["/a,/b", "/a"])
def test_c32_multiple_log_dirs_are_a_blocker_if_the_metadata_version_lacks_directory_ids(directories: str) -> None:
    """KAFKA-15450: before 3.7-IV2, a broker with several log directories does not start in migration mode."""
    files = changed_file("b0", {"log.dirs": directories, "inter.broker.protocol.version": "3.7-IV1"})
    assert ("several-log-dirs" in codes(check_properties(files, facts(), CONNECT))) is (directories == "/a,/b")


def test_c33_several_log_dirs_are_accepted_if_the_metadata_version_has_directory_ids() -> None:
    files = {name: found | ({"log.dirs": "/a,/b"} if name != "controller" else {}) for name, found in FILES.items()}
    assert check_properties(files, facts(), CONNECT) == []


def test_encrypted_configs_require_the_encoder_secret_on_their_broker_and_the_controllers() -> None:
    tree = recorded()
    put(tree, "/config/brokers/0", SECRET)
    _, found = check_zookeeper(Survey(tree=tree))
    findings = check_properties(FILES, msgspec.structs.replace(found, replicas={}), CONNECT)
    assert [(finding.code, finding.subject) for finding in findings] == [
        ("password-encoder", name) for name in ("b0", "controller")
    ]


@pytest.mark.parametrize(("cipher", "warns"), [("AES/GCM/NoPadding", False), ("AES/CTR/NoPadding", True)])
def test_a_cipher_that_pykraft_lacks_is_a_warning(cipher, warns):
    encoder = KafkaConfig.of({"password.encoder.secret": "s", "password.encoder.cipher.algorithm": cipher})
    findings = check_properties({name: file | encoder for name, file in FILES.items()}, facts(), CONNECT)
    assert [(each.id, each.severity) for each in findings] == [("password-encoder:controller", "warning")] * warns


@pytest.mark.parametrize(
    ("left_out", "connect", "ids"),
    [
        ((), CONNECT, []),
        ((), None, ["not-compared:zookeeper"]),
        (("b2",), CONNECT, ["no-properties:broker-2"]),
        (("controller",), CONNECT, ["no-properties:controller"]),
        (("b0", "b1", "b2"), CONNECT, ["no-properties:broker-0%2C-1%2C-2"]),
    ],
)
def test_each_missing_input_is_a_blocker(left_out, connect, ids):
    files = {name: found for name, found in FILES.items() if name not in left_out}
    assert [(each.id, each.severity) for each in check_inputs(files, facts(), connect)] == [
        (id_, Severity.BLOCKER) for id_ in ids
    ]


def test_a_voter_without_a_file_is_a_blocker():
    voters = {"controller.quorum.voters": "3000@c:9093,3001@d:9093"}
    found = check_inputs({name: {**file, **voters} for name, file in FILES.items()}, facts(), CONNECT)
    assert [each.id for each in found] == ["no-properties:controller-3001"]


def test_a_file_whose_id_comes_from_a_provider_stands_for_one_broker():
    hidden = {**FILES["b2"], "broker.id": "${env:ID}", "config.providers": "env", "config.providers.env.class": "E"}
    assert check_inputs({**FILES, "b2": hidden}, facts(), CONNECT) == []
    assert codes(check_inputs({"b0": FILES["b0"], "b2": hidden, "c": CONTROLLER}, facts(), CONNECT)) == [
        "no-properties"
    ]


def rejections(file):
    return [each.id for each in check_properties({"f": file}) if each.code == "rejected-by-kafka"]


@pytest.mark.parametrize(
    ("role", "name", "is_rejected"),
    [
        ("controller", "PLAINTEXT", True),
        ("controller", "controller", True),
        ("controller", " CONTROLLER,", False),
        ("broker", "CONTROLLER", True),
        ("broker", "PLAINTEXT", False),
    ],
)
def test_an_early_start_listener_must_be_a_listener(role, name, is_rejected):
    file = CONTROLLER if role == "controller" else {**kraft_mode(), "listeners": "PLAINTEXT://:9092"}
    assert (
        rejections({**file, "early.start.listeners": name})
        == ["rejected-by-kafka:f:early.start.listeners"] * is_rejected
    )


@pytest.mark.parametrize(
    ("prefix", "options", "is_rejected"),
    [
        ("listener.name.controller.plain.", "password=7seas;", True),
        ("listener.name.controller.plain.", "password=p@ss;", True),
        ("listener.name.controller.plain.", "password=\u201ca b\u201d;", True),
        ("listener.name.controller.plain.", 'password="7seas"', True),
        ("listener.name.controller.plain.", 'password="7seas";', False),
        ("listener.name.controller.plain.", "password=${file:/f:key};", False),
        ("listener.name.controller.scram-sha-256.", "password=7seas;", False),
        ("listener.name.other.plain.", "password=7seas;", False),
        ("", "password=7seas;", False),
    ],
)
@pytest.mark.parametrize("role", ["controller", "broker"])
def test_a_broken_login_is_a_blocker_only_where_kafka_parses_it(role, prefix, options, is_rejected):
    key = f"{prefix}sasl.jaas.config"
    file = {
        **(CONTROLLER if role == "controller" else FILES["b0"]),
        "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        key: f"org.apache.kafka.common.security.plain.PlainLoginModule required username=admin {options}",
    }
    assert rejections(file) == [f"rejected-by-kafka:f:{key}"] * is_rejected
    assert "seas" not in "".join(map(str, check_properties({"f": file})))


def test_the_preflight_accepts_a_kraft_mode_broker_if_the_metadata_is_already_migrated() -> None:
    assert check_properties({**FILES, "b0": kraft_mode()}, facts(is_migrated=True), CONNECT) == []


@pytest.mark.parametrize("changes", [{"broker.id": None}, {"broker.id": "-1"}, {"broker.id": ""}])
@pytest.mark.parametrize("generation", [None, "true", "false"])
def test_c65_c68_a_generated_broker_id_must_be_set_explicitly_in_the_properties(
    changes: dict[str, str | None], generation: str | None
) -> None:
    """A broker with an explicit id may keep broker.id.generation.enable (KAFKA-17543, KAFKA-17042)."""
    given = {"broker.id.generation.enable": generation}
    found = check_properties(changed_file("b0", changes | given), facts(), CONNECT)
    assert codes(found) == ["generated-broker-id"]
    assert "set broker.id to the id in the broker's meta.properties" in found[0].remedy
    assert codes(check_properties(changed_file("b0", given), facts(), CONNECT)) == []


def kraft_mode(**changes: str) -> dict[str, str]:
    """Return the properties of broker 0 in KRaft mode, with `changes` applied."""
    old = ("zookeeper.connect", "zookeeper.metadata.migration.enable", "broker.id")
    return {key: value for key, value in BROKER.items() if key not in old} | {
        "process.roles": "broker",
        "node.id": "0",
        "authorizer.class.name": STANDARD_AUTHORIZER,
        **changes,
    }


def test_c66_a_control_plane_listener_is_a_warning_in_migration_mode_and_blocks_kraft_mode() -> None:
    """control.plane.listener.name is a warning while migrating and blocks KRaft mode (KAFKA-17788, KAFKA-17790)."""
    control = {
        "control.plane.listener.name": "CONTROL",
        "listeners": f"{BROKER['listeners']},CONTROL://:9095",
        "listener.security.protocol.map": f"{BROKER['listener.security.protocol.map']},CONTROL:PLAINTEXT",
    }
    found = check_properties({**FILES, "b0": {**BROKER, **control}}, facts(), CONNECT)
    assert (codes(found), codes(found, Severity.WARNING)) == ([], ["control-plane-listener"])
    left = kraft_mode(**{"control.plane.listener.name": "CONTROL"})
    found = check_properties({**FILES, "b0": left}, facts(is_migrated=True), CONNECT)
    assert [(finding.code, finding.problem) for finding in found] == [
        ("zookeeper-left", "has control.plane.listener.name in KRaft mode")
    ]


@pytest.mark.parametrize(("version", "warned"), [("3.4", True), ("3.5", True), ("3.6", False), ("3.9", False)])
def test_c7_c27_an_authorizer_gets_a_warning_if_brokers_may_be_older_than_3_5_1(version: str, warned: bool) -> None:
    """KAFKA-14621 forbade migrating with an authorizer, and KAFKA-15098 allowed it.

    A protocol version below 3.6 does not show which release runs, so the preflight only warns.
    """
    found = check_properties({"b0": {**BROKER, "inter.broker.protocol.version": version}})
    assert ([finding.code for finding in found if "3.5.1" in finding.remedy] == ["authorizer"]) is warned
    assert codes(found) == []
    without = {key: value for key, value in BROKER.items() if key != "authorizer.class.name"}
    found = check_properties({"b0": {**without, "inter.broker.protocol.version": version}})
    assert "authorizer" not in codes(found, Severity.WARNING)


@pytest.mark.parametrize(
    ("version", "blocked", "warned"),
    [("3.3", True, False), ("3.4", False, True), ("3.6-IV0", False, True), ("3.6-IV1", False, False)],
)
def test_c50_the_inter_broker_protocol_is_a_blocker_below_3_4_and_a_warning_below_3_6_iv1(
    version: str, blocked: bool, warned: bool
) -> None:
    """A protocol version below 3.4 blocks, and one below 3.6-IV1 gets a warning (KAFKA-17457)."""
    found = check_properties({"b0": {**BROKER, "inter.broker.protocol.version": version}})
    assert ("inter-broker-protocol" in codes(found)) is blocked
    assert ("inter-broker-protocol" in codes(found, Severity.WARNING)) is warned


@pytest.mark.parametrize(
    ("version", "missing"),
    [
        ("3.5-IV1", "the SCRAM credentials of user alice, bob@EXAMPLE.COM"),
        ("3.6-IV1", "the delegation token gIUbD9FlTd65RugLXNZXiQ"),
        ("3.6-IV2", None),
    ],
)
def test_c16_metadata_that_the_metadata_version_cannot_store_is_reported(version: str, missing: str | None) -> None:
    files = changed_file("b0", {"inter.broker.protocol.version": version})
    found = [each for each in check_properties(files, facts(), CONNECT) if each.code == "no-record"]
    assert [each.subject for each in found] == ([] if missing is None else ["b0"])
    assert all(missing is not None and missing in each.problem for each in found)


INTERNAL = {"inter.broker.listener.name": "INTERNAL"}
SECURE = {
    "inter.broker.listener.name": "SASL_PLAINTEXT",
    "sasl.mechanism.inter.broker.protocol": "PLAIN",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": PLAIN,
}
MAP = "listener.security.protocol.map"


@pytest.mark.parametrize(
    ("file", "changes", "code"),
    [
        ("b0", INTERNAL, "inter-broker-listener"),
        ("controller", {**INTERNAL, MAP: f"{LOGIN[MAP]},INTERNAL:PLAINTEXT"}, "inter-broker-listener"),
        ("controller", {**SECURE, MAP: "SASL_PLAINTEXT:SSL,CONTROLLER:SASL_PLAINTEXT"}, "inter-broker-security"),
        ("controller", SECURE, None),
    ],
)
def test_c59_controller_and_brokers_must_agree_on_the_inter_broker_listener_and_its_protocol(
    file: str, changes: dict[str, str | None], code: str | None
) -> None:
    """A migrating controller connects to the brokers' inter-broker listener (KAFKA-15670)."""
    files = changed_file(file, changes)
    if changes.keys() & SECURE.keys() and changes["inter.broker.listener.name"] == "SASL_PLAINTEXT":
        files |= {name: {**files[name], **SECURE} for name in ("b0", "b1", "b2")}
    assert codes(check_properties(files, facts(), CONNECT)) == ([] if code is None else [code])


def test_encrypted_configs_get_one_warning_that_kraft_stores_them_in_the_clear() -> None:
    tree = recorded()
    for broker_id in (0, 1):
        put(tree, f"/config/brokers/{broker_id}", SECRET)
    found = [finding for finding in check_zookeeper(Survey(tree=tree))[0] if finding.code == "secrets-in-log"]
    assert [finding.severity for finding in found] == [Severity.WARNING]


@pytest.mark.parametrize("value", ["0 # the first broker", '"0"'])
def test_an_unparsable_broker_id_is_reported_as_invalid_rather_than_missing(value: str) -> None:
    found = check_properties(changed_file("b0", {"broker.id": value}), facts(), CONNECT)
    assert codes(found) == ["invalid-setting"]
    assert value in found[0].problem


def test_the_remedy_for_confluent_server_mentions_its_cluster_link_and_acl_settings() -> None:
    (found,) = check_properties(changed_file("b0", {"confluent.balancer.enable": "true"}), facts(), CONNECT)
    assert "confluent.cluster.link.metadata.topic.enable=true" in found.remedy
    assert "KRAFT_ACL" in found.remedy


def test_a_key_that_apache_kafka_ignores_is_a_warning():
    files = changed_file("b0", {"confluent.license.topic.replication.factor": "1"})
    assert [(each.id, each.severity) for each in check_properties(files)] == [("confluent-server", "warning")]


@pytest.mark.parametrize(
    ("owners", "blocked"), [(["b0"], ["b0"]), (list(FILES), ["b0"]), (["b1"], []), (["controller"], [])]
)
def test_password_encoder_old_secret_is_a_blocker_only_on_a_broker_with_encrypted_configs(owners, blocked):
    old = "password.encoder.old.secret"
    files = {name: {**file, "password.encoder.secret": "new"} for name, file in FILES.items()}
    files |= {name: files[name] | {old: "old"} for name in owners}
    found = check_properties(files, facts(secrets=["/config/brokers/0: ssl.key.password"]), CONNECT)
    assert [each.id for each in found if each.severity is Severity.BLOCKER] == [
        f"password-encoder:{name}:{old}" for name in blocked
    ]
