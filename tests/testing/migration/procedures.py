"""Manual migration procedures with operator mistakes, written against the public API of `kafka_migration`.

Each takes a function that starts a migration, and asserts the outcome that Kafka's controller has. With `is_guarded`,
it instead asserts the outcome with pykraft's safety checks, that is, without `like_kafka`.
"""

import json
from contextlib import suppress

import pytest
from confluent_kafka import Producer

from pykraft.errors import PykraftError
from tests.support.waiting import until
from tests.testing.migration import twins
from tests.testing.migration.twins import TIMEOUT_S

IN_VAIN_S = 3
"""How long a procedure watches for something that must not happen."""
BROKER_START_S = 10
"""How long to wait for a broker's start when its registration is expected to fail."""


def reaches_state(m, name, timeout_s=TIMEOUT_S):
    return twins.happens(m.controller.wait, lambda image: image.zk_migration_state.name == name, timeout_s)


def assert_write(m, topic, *, succeeds, with_producer_id=True):
    timeout_ms = 1000 * (TIMEOUT_S if succeeds else IN_VAIN_S)
    is_idempotent = succeeds and with_producer_id
    settings = {"message.timeout.ms": timeout_ms, "enable.idempotence": is_idempotent, "log_level": 0}
    producer = Producer({"bootstrap.servers": m.bootstrap_servers, **settings})
    errors = []
    producer.produce(topic, b"x", partition=0, on_delivery=lambda error, _: errors.append(error))
    producer.flush(2 * TIMEOUT_S)
    assert [error is None for error in errors] == [succeeds], errors


def assert_exits(m, mode):
    """Restart the controllers in a mode in which they refuse to run."""
    with suppress(PykraftError):
        m.controllers.restart(mode)
    until(lambda: not m.controllers.is_running, "the controllers exit", deadline_s=TIMEOUT_S)
    m.controllers.stop()


def to_dual_write(m):
    m.controllers.start()
    for broker in m.brokers:
        broker.restart("migration", wait=False)
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
    m.controller.wait(lambda image: not any(broker.fenced for broker in image.brokers.values()), TIMEOUT_S)


def brokers_come_too_early(start, is_guarded):
    """Check that no metadata is copied while a broker is down, has an older protocol, or starts in KRaft mode."""
    with start(topics={"orders": 1}) as m:
        m.controllers.start()
        m.broker(2).stop()
        m.broker(1).restart("migration", wait=False)
        m.controller.wait(lambda image: 1 in image.brokers, TIMEOUT_S)
        for mode, options in [
            ("migration", {"inter_broker_protocol_version": "3.8", "timeout_s": 10}),
            ("kraft", {"timeout_s": BROKER_START_S}),
        ]:
            with pytest.raises((PykraftError, TimeoutError)):
                m.broker(2).restart(mode, **options)
            m.broker(2).kill()
            assert m.controller.read(lambda image: (list(image.brokers), list(image.topics_by_name))) == ([1], [])


def finalized_too_early(start, is_guarded):
    """Restart the controller without migration settings while brokers are still in ZooKeeper mode (KAFKA-20960)."""
    with start(topics={"orders": 1, "moved": 1}) as m:
        to_dual_write(m)
        assert_write(m, "orders", succeeds=True)
        m.controller.reassign("moved", 0, [2])
        assert twins.reaches(m, "moved", [2])
        if is_guarded:
            assert_exits(m, "kraft")
        else:
            m.controllers.restart("kraft")
            assert reaches_state(m, "POST_MIGRATION")
            m.controller.create_topic("late", assignments=[[1]])
            assert_write(m, "late", succeeds=False)
        m.controllers.restart("migration")
        assert reaches_state(m, "MIGRATION" if is_guarded else "POST_MIGRATION")


def second_attempt(start, is_guarded):
    """Roll back without deleting /migration, then migrate again with an empty controller disk.

    The topics in ZooKeeper survive only with `is_guarded`.
    """
    with start(brokers=1, topics={"orders": 1}) as m:
        to_dual_write(m)
        m.controllers.stop()
        m.zookeeper.delete("/controller")
        m.broker(1).restart("zookeeper")
        assert_write(m, "orders", succeeds=True)
        m.controllers.replace()
        m.broker(1).restart("migration", wait=False)
        m.controller.wait(lambda image: 1 in image.brokers, TIMEOUT_S)
        with suppress(TimeoutError):
            m.zookeeper.wait(lambda zk: not zk.get_children("/brokers/topics"), IN_VAIN_S if is_guarded else TIMEOUT_S)
        assert m.zookeeper.get_children("/brokers/topics") == (["orders"] if is_guarded else [])


def elections_before_the_copy(start, is_guarded):
    """Migrate with a quorum epoch above /controller_epoch, then roll back manually (KAFKA-20488).

    Afterwards, a partition created during dual write can elect a new leader only with `is_guarded`.
    """
    with start(topics={"orders": 1}) as m:
        m.controllers.start()
        assert reaches_state(m, "PRE_MIGRATION")
        m.controllers.stop()
        path = m.controllers.log_dirs[0] / "__cluster_metadata-0" / "quorum-state"
        path.write_text(json.dumps(json.loads(path.read_text()) | {"leaderEpoch": 40, "leaderId": -1, "votedId": -1}))
        to_dual_write(m)
        assert (int(m.zookeeper.get("/controller_epoch")) > 40) is is_guarded
        m.controller.create_topic("fresh", assignments=[[1, 2]])
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []

        m.controllers.stop()
        m.zookeeper.delete("/controller")
        m.zookeeper.delete("/migration")
        m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), TIMEOUT_S)
        m.broker(1).kill()
        m.zookeeper.wait(lambda zk: zk.get_children("/brokers/ids") == ["2"], TIMEOUT_S)
        with suppress(TimeoutError):
            m.zookeeper.wait(lambda _: twins.in_zookeeper(m, "fresh")[0] == 2, TIMEOUT_S if is_guarded else IN_VAIN_S)
        assert twins.in_zookeeper(m, "fresh")[0] == (2 if is_guarded else 1)
        # When the controller moves back to ZooKeeper, a broker can lose the thread that asks for producer ids.
        assert_write(m, "fresh", succeeds=is_guarded, with_producer_id=False)


def migration_znode_without_data(start, is_guarded):
    """Check that an empty /migration, as zookeeper-security-migration creates it, stalls the migration
    (KAFKA-19480).
    """
    with start(brokers=1, topics={"orders": 1}) as m:
        m.zookeeper.create("/migration")
        m.controllers.start()
        m.broker(1).restart("migration", wait=False)
        m.controller.wait(lambda image: 1 in image.brokers, TIMEOUT_S)
        assert reaches_state(m, "MIGRATION", TIMEOUT_S if is_guarded else IN_VAIN_S) is is_guarded


def first_start_without_the_settings(start, is_guarded):
    """The quorum first starts without migration settings, and can then migrate only with new disks."""
    with start(brokers=1, topics={"orders": 1}) as m:
        m.controllers.restart("kraft")
        m.controller.wait(lambda image: image.offset > 3, TIMEOUT_S)
        assert_exits(m, "migration")
        m.controllers.replace()
        assert reaches_state(m, "PRE_MIGRATION")


PROCEDURES = [
    brokers_come_too_early,
    finalized_too_early,
    second_attempt,
    elections_before_the_copy,
    migration_znode_without_data,
    first_start_without_the_settings,
]


def edit_znodes(zookeeper):
    """Check the `create`, `set` and `delete` methods of a real or simulated ZooKeeper."""
    zookeeper.create("/tool/locks/a")
    assert (zookeeper.get("/tool/locks"), zookeeper.get("/tool/locks/a")) == (b"", None)
    zookeeper.set("/tool/locks/a", "Zürich")
    refused = [
        (ValueError, zookeeper.create, "/tool"),
        (ValueError, zookeeper.create, "tool"),
        (ValueError, zookeeper.delete, "/tool"),
        (ValueError, zookeeper.delete, "/"),
        (ValueError, zookeeper.set, "/tool/locks/a", bytes(1 << 20)),
        (TypeError, zookeeper.set, "/tool/locks/a", 7),
        (KeyError, zookeeper.set, "/none", b""),
        (KeyError, lambda path: zookeeper.delete(path, recursive=True), "/none"),
    ]
    for error, call, *arguments in refused:
        with pytest.raises(error):
            call(*arguments)
    assert zookeeper.get("/tool/locks/a") == "Zürich".encode()
    zookeeper.delete("/tool", recursive=True)
    assert "tool" not in zookeeper.get_children("/")
    zookeeper.kill()
    with pytest.raises(PykraftError):
        zookeeper.create("/tool")
