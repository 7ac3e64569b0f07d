"""What commands, agents and controllers create in a real ZooKeeper is as well protected as /brokers."""

import itertools
import json
from contextlib import contextmanager

import pytest
from kazoo.security import OPEN_ACL_UNSAFE, make_acl

from pykraft.client import zk_connection
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import properties_text
from pykraft.lab.facts import zookeeper_session
from pykraft.lab.security import USER
from pykraft.security.settings import LOGIN_FILE
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.testing import controller, simulated_brokers, small_zookeeper
from pykraft.toolkit.migration.behaviour import baseline
from pykraft.toolkit.migration.orchestrator.coordination.lock import (
    DeniedError,
    MigrationLock,
    read_state,
    update_state,
)
from pykraft.toolkit.migration.orchestrator.coordination.znodes import LOCK, REPORTS, ROOT, report_path
from tests.support.command import started
from tests.support.waiting import until

DEADLINE_S = 60
SECURED = [make_acl("sasl", USER, all=True), make_acl("world", "anyone", read=True)]
PLAN = """
zookeeper = "{connect}"
agents = true
{login}
[controllers]
properties = "controller.properties"
restart = "false"
stop = "false"
check = "false"
hosts = {{3000 = "controller"}}
[brokers]
properties = "broker.properties"
restart = "false"
check = "true"
hosts = {{0 = "broker"}}
"""
_chroots = itertools.count()


@pytest.fixture(scope="module")
def lab(tmp_path_factory, kafka_class_path):
    with Lab(tmp_path_factory.mktemp("lab"), security="sasl_plaintext") as running:
        running.zookeeper(extra={"sessionRequireClientSASLAuth": "false"})
        yield running


class Site:
    """A chroot that is open to everyone, as ZooKeeper's root is, and whose znodes of Kafka's have `acls`."""

    def __init__(self, lab, folder, client, chroot, acls):
        self.client, self.folder, self.connect = client, folder, lab.nodes["zookeeper"].address + chroot
        self.login = {LOGIN_FILE: str(lab.security.at_zookeeper[LOGIN_FILE])}
        client.create(chroot)
        client.chroot = chroot
        for path, node in sorted(small_zookeeper([0], {"orders": 1}).tree.nodes.items()):
            if path != "/":
                client.create(path, node.data, acl=acls)

    def session(self, *, has_login):
        return zk_connection.zookeeper(self.connect, ZooKeeperSecurity.of(self.login) if has_login else IN_PLAINTEXT)

    def open_znodes(self, *paths):
        return [path for path in paths if self.client.get_acls(path)[0] == OPEN_ACL_UNSAFE]

    def report(self, node_id):
        path = report_path(node_id)
        return json.loads(self.client.get(path)[0]) if self.client.exists(path) else None

    @contextmanager
    def agent(self, node_id, *, has_login):
        (self.folder / "zk.properties").write_text(properties_text(self.login))
        (self.folder / "broker.properties").write_text(f"broker.id=0\nzookeeper.connect={self.connect}\n")
        (self.folder / "controller.properties").write_text(
            "process.roles=controller\nnode.id=3000\ncontroller.quorum.voters=3000@127.0.0.1:1\n"
            "controller.listener.names=CONTROLLER\nlisteners=CONTROLLER://127.0.0.1:1\n"
        )
        plan, login = self.folder / f"{node_id}.toml", 'zk_tls_config_file = "zk.properties"' * has_login
        plan.write_text(PLAN.format(connect=self.connect, login=login))
        with started("migration", "agent", plan, "--node-id", node_id) as running:
            until(lambda: self.report(node_id), "the agent reports", lambda: running.stderr, deadline_s=DEADLINE_S)
            yield


@pytest.fixture
def site(lab, tmp_path, request):
    with zookeeper_session(lab.nodes["zookeeper"].address, lab.security.zookeeper_login) as client:
        yield Site(lab, tmp_path, client, f"/site-{next(_chroots)}", getattr(request, "param", SECURED))


async def test_only_a_client_with_the_login_can_command_the_agents(site):
    with site.agent(0, has_login=True):
        assert site.open_znodes(ROOT, REPORTS, report_path(0)) == []
    async with site.session(has_login=False) as port:
        with pytest.raises(DeniedError, match="zk_tls_config_file"):
            await update_state(port, goal="dual-write")
        with pytest.raises(DeniedError):
            await MigrationLock().acquire(port)
    async with site.session(has_login=True) as port:
        assert (await read_state(port)).goal == ""
        assert await MigrationLock().acquire(port) is None
        assert site.open_znodes(LOCK) == []


@pytest.mark.parametrize("site", [OPEN_ACL_UNSAFE], indirect=True)
async def test_a_login_alone_closes_no_znode(site):
    async with site.session(has_login=True) as port:
        await update_state(port, goal="dual-write")
    assert site.open_znodes(ROOT, REPORTS) == [ROOT, REPORTS]


def test_open_znodes_are_protected_only_once_every_agent_can_still_write_them(site):
    earlier = [ROOT, REPORTS, baseline.ROOT, f"{baseline.ROOT}/part"]
    for path in earlier:
        site.client.create(path, None)
    with site.agent(0, has_login=True):
        with site.agent(3000, has_login=False):
            assert [site.report(each).get("may_write_protected") for each in (0, 3000)] == [True, None]
            assert site.open_znodes(*earlier) == earlier
        with site.agent(3000, has_login=True):
            until(lambda: not site.open_znodes(*earlier), "the znodes are protected", deadline_s=DEADLINE_S)


async def test_a_run_without_agents_protects_the_open_znode_of_an_earlier_run(site):
    site.client.create(ROOT, None)
    async with site.session(has_login=False) as port:
        assert await MigrationLock().acquire(port) is None
    assert site.open_znodes(ROOT) == [ROOT]
    async with site.session(has_login=True) as port:
        assert await MigrationLock().acquire(port) is None
    assert site.open_znodes(ROOT) == []


def test_a_controller_without_zookeeper_set_acl_protects_what_it_creates(site):
    settings = {key.replace(".", "_"): value for key, value in site.login.items()}
    with controller(node_id=3000, zookeeper=site.connect, **settings) as c, simulated_brokers(c, [0], mode="zookeeper"):
        c.migration.wait("DUAL_WRITE", timeout_s=DEADLINE_S)
        c.create_topic("later")
        c.alter_configs({"log.retention.ms": 5}, broker=0)
        until(lambda: site.client.exists("/config/brokers/0"), "the config is written", deadline_s=DEADLINE_S)
    for path in "/migration", "/controller", "/brokers/topics/later":
        assert site.client.get_acls(path)[0] == SECURED
    assert site.client.get_acls("/config/brokers/0")[0] == SECURED[:1]
