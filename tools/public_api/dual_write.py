"""Runs simulated migrations to dual write, and saves their znodes and logs as samples for compatibility tests."""

from __future__ import annotations

import json
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import trio

from tools.public_api.samples import TIMEOUT_S, send_request

GCM: Final[dict[str, Any]] = {"password_encoder_secret": "s", "password_encoder_cipher_algorithm": "AES/GCM/NoPadding"}
KEY_PASSWORD: Final = "listener.name.tls.ssl.key.password"
REFUSED_LOGS: Final = "/pykraft-refused-logs"
CLAIMING_LOG: Final = "/pykraft-claiming-log"
SPELLINGS: Final = ("/config/users/alice@example.com", "/config/users/alice%40example.com")


def store_unusual_configs() -> None:
    """Save sample znodes with a GCM-encrypted broker secret, and with quotas for the client ids `.` and `..`."""
    from pykraft.protocol.messages import alter_client_quotas_request as quotas
    from pykraft.testing import kafka_migration

    rate = [quotas.OpData("producer_byte_rate", 1024.0)]
    entries = [quotas.EntryData([quotas.EntityData("client-id", name)], rate) for name in (".", "..")]
    with kafka_migration(simulated=True, **GCM) as m:
        m.advance("dual-write")
        send_request(m.controller.address, quotas.AlterClientQuotasRequestData(entries=entries), 1)
        m.controller.alter_configs({KEY_PASSWORD: "changeit"}, broker=1)
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []
        clients = [f"/config/clients/{name}" for name in m.zookeeper.get_children("/config/clients")]
        _store_znodes(m, "unusual-configs.json", "/config/brokers/1", *clients)


def store_refusals() -> None:
    """Save compatibility samples from a migration that rejects a metadata log restored from an old backup.

    The samples are the rejected log, the newest log, and the migration's znodes after a start on each of them.
    """
    from pykraft.testing import kafka_migration

    with kafka_migration(simulated=True) as m, TemporaryDirectory() as name:
        (directory,) = m.controllers.log_dirs

        def restart(*, saved_as: Path, source: Path) -> None:
            m.controllers.stop()
            shutil.move(directory, saved_as)
            shutil.copytree(source, directory)
            m.controllers.start()

        m.advance("dual-write")
        backup, newest = Path(name, "backup"), Path("newest-log")
        restart(saved_as=backup, source=backup)
        m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
        for broker in m.brokers:
            broker.kill()
        restart(saved_as=newest, source=backup)
        _until(lambda: REFUSED_LOGS[1:] in m.zookeeper.get_children("/"))
        _store_znodes(m, "refusal.json", "/migration", REFUSED_LOGS)
        restart(saved_as=Path("refused-log"), source=newest)
        m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
        _store_znodes(m, "refusal-after-claim.json", "/migration", REFUSED_LOGS)


def store_claims() -> None:
    """Save a dual-write cluster's metadata log and znodes as samples, before and after a controller restart.

    The samples include a user with two config znodes, whose names are encoded differently.
    """
    from pykraft.testing import kafka_migration

    with kafka_migration(simulated=True, topics={"orders": 1}) as m:
        (directory,) = m.controllers.log_dirs
        for path in SPELLINGS:
            m.zookeeper.create(path, json.dumps({"version": 1, "config": {"producer_byte_rate": "1024"}}))
        m.advance("dual-write")
        for name in "first-claim", "second-claim":
            m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
            assert m.zk_diff(timeout_s=TIMEOUT_S) == []
            m.controllers.stop()
            shutil.copytree(directory, name)
            Path(f"{name}.json").write_bytes(trio.run(_raw_dump, m.zookeeper))
            m.controllers.start()


def store_rejected_write() -> None:
    """Save a log and its znodes while one config is rejected, so that a later topic is ahead of `/migration`."""
    from pykraft.testing import kafka_migration
    from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On

    with kafka_migration(simulated=True, topics={"orders": 1}) as m:
        (directory,) = m.controllers.log_dirs
        m.advance("dual-write")
        assert isinstance(m.zookeeper, FakeZooKeeper)
        m.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/config/topics/orders", times=1_000))
        m.controller.alter_configs({"retention.ms": 777}, topic="orders")
        m.controller.create_topic("later")
        m.zookeeper.wait(lambda zookeeper: "later" in zookeeper.get_children("/brokers/topics"), TIMEOUT_S)
        m.controllers.stop()
        shutil.copytree(directory, "rejected-write")
        Path("rejected-write.json").write_bytes(trio.run(_raw_dump, m.zookeeper))


async def _raw_dump(zookeeper: Any) -> bytes:
    from pykraft.zookeeper.dump import dump_tree, tree_to_json

    return tree_to_json(await dump_tree(zookeeper.connect()))


def _store_znodes(migration: Any, name: str, *paths: str) -> None:
    texts = {path: migration.zookeeper.get(path).decode() for path in paths}
    Path(name).write_text(json.dumps(texts, indent=1) + "\n")


def _until(condition: Callable[[], bool]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline_s, "the controller stores no refusal"
        time.sleep(0.05)
