"""A controller, the preflight and the status agree on the settings without which a cluster admits more clients."""

import json
from contextlib import nullcontext

import pytest
import trio
from msgspec.structs import replace

from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.server.migration.protection_guard import UnprotectedError, require_protection
from pykraft.testing import controller, simulated_brokers, small_zookeeper
from pykraft.testing.controllers import start
from pykraft.testing.migration.handle import stages_of
from pykraft.testing.migration.nodes import edit_config
from pykraft.toolkit.migration.preflight.properties import check_absent_controller, check_properties
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.zookeeper.acls import PERM_ALL, PERM_WRITE, ZkAcl
from tests.support.waiting import until
from tests.toolkit.migration.dual_write import DEADLINE_S

AUTHORIZER, SET_ACL = "authorizer.class.name", "zookeeper.set.acl"
ACL = {"principal": "User:billing", "permissionType": "Allow", "operation": "Read", "host": "*"}
BROKER = {"broker.id": "0", "zookeeper.connect": "zk:2181"}
CONTROLLER = {"process.roles": "controller", "node.id": "3000"}
ENFORCING = {AUTHORIZER: "kafka.security.authorizer.AclAuthorizer", SET_ACL: "true"}
PROTECTED = SurveyedCluster(has_acls=True, has_protected_znodes=True)


def store_acls(zookeeper, *acls):
    zookeeper.create("/kafka-acl/Topic/orders", json.dumps({"version": 1, "acls": acls}))


def protect(zookeeper):
    """Protect the data of /brokers only, since the clients of a simulated ZooKeeper have no login."""
    others = ZkAcl("world", "anyone", PERM_ALL & ~PERM_WRITE)
    zookeeper.tree.nodes["/brokers"].acls = (ZkAcl("sasl", "kafka", PERM_ALL), others)


CAUSES = {AUTHORIZER: lambda zookeeper: store_acls(zookeeper, ACL), SET_ACL: protect}


@pytest.fixture
def guarded(monkeypatch):
    """Give the fixtures' controllers the guard of `pykraft controller`."""
    unguarded = start._config
    monkeypatch.setattr(start, "_config", lambda *given: replace(unguarded(*given), guards_protection=True))


def reach_dual_write(zookeeper, **options):
    with controller(node_id=3000, zookeeper=zookeeper, **options) as c, simulated_brokers(c, [0], mode="zookeeper"):
        c.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)


@pytest.mark.parametrize(("options", "is_guarded"), [([], True), (["--like-kafka"], False)])
def test_the_command_has_the_guard_unless_it_is_like_kafka(tmp_path, options, is_guarded):
    words = parse(["controller", "--zookeeper", "zk:2181", "--data", str(tmp_path), *options])
    assert configure(words, {})[0].guards_protection is is_guarded


@pytest.mark.integration
@pytest.mark.parametrize(("key", "intended"), [(AUTHORIZER, ""), (SET_ACL, "false")])
def test_a_controller_writes_nothing_until_it_has_a_value(guarded, caplog, key, intended):
    CAUSES[key](zookeeper := small_zookeeper([0], {"orders": 1}))
    before = {path: node.stat() for path, node in zookeeper.tree.nodes.items()}
    with controller(node_id=3000, zookeeper=zookeeper) as c, simulated_brokers(c, [0], mode="zookeeper"):
        until(lambda: f"has no {key}" in caplog.text, "the controller names the setting", deadline_s=DEADLINE_S)
    assert {path: node.stat() for path, node in zookeeper.tree.nodes.items()} == before
    reach_dual_write(zookeeper, **{key.replace(".", "_"): intended})


@pytest.mark.integration
def test_an_acl_that_is_added_while_the_controller_waits_for_brokers_prevents_the_claim(guarded, caplog):
    zookeeper = small_zookeeper([0], {"orders": 1})
    with controller(node_id=3000, zookeeper=zookeeper) as c:
        zookeeper.wait(lambda zk: "migration" in zk.get_children("/"), DEADLINE_S)
        epoch = zookeeper.get("/controller_epoch")
        store_acls(zookeeper, ACL)
        with simulated_brokers(c, [0], mode="zookeeper"):
            until(lambda: f"has no {AUTHORIZER}" in caplog.text, "the controller waits", deadline_s=DEADLINE_S)
    assert zookeeper.get("/controller_epoch") == epoch


@pytest.mark.integration
def test_an_empty_kafka_acl_keeps_the_controller_waiting_and_gets_both_remedies(guarded, caplog):
    (zookeeper := small_zookeeper([0], {"orders": 1})).create("/kafka-acl", None)
    with controller(node_id=3000, zookeeper=zookeeper):
        until(lambda: f"has no {AUTHORIZER}" in caplog.text, "the controller waits", deadline_s=DEADLINE_S)
    assert (STANDARD_AUTHORIZER in caplog.text, "empty value" in caplog.text) == (True, True)
    assert "migration" not in zookeeper.get_children("/")


def keep_rules_elsewhere(m):
    """Make the brokers' authorizer one that has no znodes."""
    for path in sorted((each for each in m.zookeeper.tree.nodes if each.startswith("/kafka-acl")), reverse=True):
        m.zookeeper.delete(path)


@pytest.mark.integration
@pytest.mark.parametrize(
    ("settings", "is_running", "problem"),
    [
        ({"authorizer_class_name": None}, True, None),
        ({"authorizer_class_name": ENFORCING[AUTHORIZER]}, True, "although the brokers have an authorizer"),
        ({}, False, "no broker has told it"),
    ],
)
def test_the_guard_asks_the_brokers_if_zookeeper_shows_no_authorizer(migrated, settings, is_running, problem):
    m = migrated("quorum", brokers=1, **settings)
    keep_rules_elsewhere(m)
    if not is_running:
        registration = m.zookeeper.get("/brokers/ids/1")
        m.broker(1).kill()
        m.zookeeper.create("/brokers/ids/1", registration)

    async def guard():
        await require_protection(m.zookeeper.connect(), ControllerConfig())

    with pytest.raises(UnprotectedError, match=problem) if problem else nullcontext():
        trio.run(guard)


@pytest.mark.integration
@pytest.mark.parametrize("has_znodes", [True, False])
def test_the_status_is_blocked_if_only_the_brokers_have_an_authorizer(migrated, status, has_znodes):
    m = migrated("quorum", authorizer_class_name=ENFORCING[AUTHORIZER], super_users="User:ANONYMOUS")
    edit_config(stages_of(m).nodes.path(3000), {AUTHORIZER: None})
    m.controllers.stop()
    m.controllers.start()
    if not has_znodes:
        keep_rules_elsewhere(m)
    for broker in m.brokers:
        broker.restart("migration")
    m.controller.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)
    found = status(m)
    assert (found["verdict"], "the brokers have an authorizer" in found["kraft-brokers"]["detail"]) == ("blocked", True)


@pytest.mark.integration
def test_the_status_warns_if_it_cannot_ask_the_brokers_for_their_authorizer(migrated, status):
    m = migrated("dual-write", authorizer_class_name=None)
    assert status(m)["findings"] == []
    for broker in m.brokers:
        path = f"/brokers/ids/{broker.broker_id}"
        secured = {"listener_security_protocol_map": {"PLAINTEXT": "SASL_SSL"}}
        m.zookeeper.set(path, json.dumps(json.loads(m.zookeeper.get(path)) | secured))
    found = status(m)
    assert found["verdict"] == "on track"
    assert [(each["severity"], each["code"], each["subject"]) for each in found["findings"]] == [
        ("warning", "not-compared", "authorizer")
    ]


@pytest.mark.integration
def test_after_the_copy_a_controller_does_not_wait(tmp_path, request):
    zookeeper = small_zookeeper([0], {"orders": 1})
    for cause in CAUSES.values():
        cause(zookeeper)
    reach_dual_write(zookeeper, data_directory=tmp_path)  # Nor does a fixture.
    request.getfixturevalue("guarded")
    with controller(node_id=3000, zookeeper=zookeeper, data_directory=tmp_path) as c:
        c.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)


@pytest.mark.integration
@pytest.mark.parametrize("key", CAUSES)
def test_the_status_is_blocked_after_the_copy_and_a_rollback_is_not(migrated, status, key):
    m = migrated("quorum", authorizer_class_name=None)
    CAUSES[key](m.zookeeper)
    m.advance("dual-write")
    found = status(m)
    assert (found["verdict"], f"has no {key}" in found["kraft-brokers"]["detail"]) == ("blocked", True)
    assert m._stages.run("back", print, DEADLINE_S).reached


@pytest.mark.integration
def test_explicit_values_satisfy_the_status(migrated, status):
    m = migrated("quorum", controller_settings={AUTHORIZER: "", SET_ACL: "false"})
    for cause in CAUSES.values():
        cause(m.zookeeper)
    m.advance("dual-write")
    assert status(m)["verdict"] == "on track"


@pytest.mark.parametrize(
    ("broker", "own", "severities"),
    [
        (ENFORCING, {}, ["blocker"] * 2),
        ({}, {}, ["warning"] * 2),
        ({}, {AUTHORIZER: "", SET_ACL: "false"}, []),
        (ENFORCING, {AUTHORIZER: STANDARD_AUTHORIZER, SET_ACL: "true"}, []),
    ],
)
def test_the_preflight_names_what_the_controller_would_wait_for(broker, own, severities):
    findings = check_properties({"broker": BROKER | broker, "controller": CONTROLLER | own}, PROTECTED)
    assert [each.severity for each in findings if each.code in ("authorizer", "zookeeper-acl")] == severities


def test_the_preflight_judges_a_controller_without_settings_if_it_gets_no_file():
    broker = BROKER | ENFORCING | {"delete.topic.enable": "false"}
    findings = check_absent_controller({"broker": broker}, PROTECTED)
    assert {"authorizer", "zookeeper-acl"} <= {each.code for each in findings}
    assert "delete.topic.enable" in {each.subject for each in findings}
    assert check_absent_controller({"broker": broker, "controller": CONTROLLER}, PROTECTED) == []
