"""Checks of the three znodes that a KRaft controller writes when it takes over a ZooKeeper cluster (KIP-866)."""

import json
from typing import Any


def claim_problems(tree: dict[str, Any], controller_id: int, epoch_before: int, log_end_offset: int) -> list[str]:
    """Check the znodes that a KRaft controller writes when it takes over, and return a message for each problem.

    `/controller` must be persistent, with version 2 and a positive kraftControllerEpoch. `/controller_epoch` must be a
    decimal number above `epoch_before`, the last epoch in ZooKeeper mode. `/migration` must have the same controller
    and KRaft epoch as `/controller`, and an offset within the log.
    """
    for path in ("/controller", "/controller_epoch", "/migration"):
        if path not in tree:
            return [f"{path} is missing"]
    controller, migration = tree["/controller"].json(), tree["/migration"].json()
    epoch_text = tree["/controller_epoch"].data.decode()
    offset = migration.get("kraft_metadata_offset", -1)
    conditions = [
        (not tree["/controller"].ephemeral, "/controller is ephemeral"),
        (controller.get("version") == 2, f"/controller has version {controller.get('version')}"),
        (controller.get("brokerid") == controller_id, f"/controller names {controller.get('brokerid')}"),
        (str(controller.get("timestamp", "")).isdigit(), "/controller has no timestamp"),
        (isinstance(controller.get("timestamp"), str), "the timestamp of /controller is not a string"),
        (controller.get("kraftControllerEpoch", -1) >= 1, "/controller has no kraftControllerEpoch"),
        (epoch_text.isdigit() and int(epoch_text) > epoch_before, f"/controller_epoch is {epoch_text}"),
        (migration.get("version") == 0, f"/migration has version {migration.get('version')}"),
        (migration.get("kraft_controller_id") == controller_id, f"/migration is {json.dumps(migration)}"),
        (
            migration.get("kraft_controller_epoch") == controller.get("kraftControllerEpoch"),
            "/migration and /controller are of different KRaft epochs",
        ),
        (0 < offset <= log_end_offset, f"/migration is at offset {offset}, the log ends at {log_end_offset}"),
        (migration.get("kraft_metadata_epoch", -1) >= 1, "/migration has no kraft_metadata_epoch"),
    ]
    return [problem for is_met, problem in conditions if not is_met]
