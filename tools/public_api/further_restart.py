"""Saves the states of `migration run` in the restart with which a broker discards its metadata log."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from unittest.mock import patch

from tools.public_api.samples import TIMEOUT_S

STATE_ZNODE: Final = "/pykraft-migration"
TRIMMING: Final = {"metadata.log.max.snapshot.interval.ms": 200, "metadata.max.retention.bytes": 1}


@contextmanager
def trimmed_migration() -> Iterator[Any]:
    """Yield a simulated migration in dual write, whose controller has trimmed the creation of a topic."""
    from pykraft.common.polling import poll
    from pykraft.testing import kafka_migration

    with (
        patch("pykraft.server.snapshots.CLEAN_INTERVAL_MS", 20),
        kafka_migration(simulated=True, controller_settings=TRIMMING) as m,
    ):
        m.advance("dual-write")
        m.controller.create_topic("orders", partitions=2, replication_factor=2)
        offset, (directory,) = m.controller.read(lambda image: image.offset), m.controllers.log_dirs

        def is_trimmed() -> bool:
            return min((int(each.name[:20]) for each in directory.glob("*/0*.checkpoint")), default=0) > offset + 1

        assert poll(is_trimmed, TIMEOUT_S), "the controller does not trim its log"
        yield m


def store_states() -> None:
    """Save the state znode, and whether broker 1 has a `.restart-due`, during and after its restart command."""
    from pykraft.migration_tools.orchestrator.lock import MigrationLock
    from pykraft.testing.migration.handle import stages_of

    states: dict[str, object] = {}
    end_change = MigrationLock.end_change
    with trimmed_migration() as m:
        stages = stages_of(m)
        properties = stages.nodes.path(1)

        def save(moment: str) -> None:
            due = Path(f"{properties}.restart-due")
            assert not due.exists() or due.read_bytes() == properties.read_bytes()
            states.setdefault(moment, {"znode": m.zookeeper.get(STATE_ZNODE).decode(), "is_due": due.exists()})

        async def end_and_save(lock: MigrationLock, port: Any) -> None:
            await end_change(lock, port)
            save("after")

        stages.nodes.on_restart = lambda _: save("during")
        with patch.object(MigrationLock, "end_change", end_and_save):
            assert stages.run("kraft-brokers", lambda _: None, TIMEOUT_S).reached
    Path("further-restart.json").write_text(json.dumps(states, indent=1) + "\n")
