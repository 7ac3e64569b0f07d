"""Brings a simulated migration in dual write into the states that its status has to judge."""

from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS
from pykraft.toolkit.migration.orchestrator.runner import dry_run
from tests.support.waiting import until

SNAPSHOTS = {"metadata.log.max.snapshot.interval.ms": 1000}
DEADLINE_S = 60


def idle_until_a_snapshot(m):
    offset, (directory,) = m.controller.read(lambda image: image.offset), m.controllers.log_dirs

    def has_snapshot():
        return any(int(each.name[:20]) > offset + 2 for each in directory.glob("*/*.checkpoint"))

    until(has_snapshot, "there is a later snapshot", deadline_s=DEADLINE_S)


def drop_a_write(m):
    """Make ZooKeeper reject a config write, then create a topic so that /migration advances past the lost change."""
    rule = m.controller.on_zookeeper("set", "/config/topics/orders", error="NoAuth", times=1)
    m.controller.alter_configs({"retention.ms": 777}, topic="orders")
    rule.wait(timeout_s=DEADLINE_S)
    m.controller.create_topic("later")
    m.zookeeper.wait(lambda zk: "later" in zk.get_children("/brokers/topics"), DEADLINE_S)


def dry_run_of(m, goal="kraft-brokers"):
    """Return the dry run of `pykraft migration run`, which has checks that `advance` leaves out."""
    return m._stages._with_cluster(lambda cluster: dry_run(cluster, GOALS[goal]))
