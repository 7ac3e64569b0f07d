"""The znodes of a migration as plain JSON, so that the cases do not rest on pykraft's own codecs for them."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import ensure_paths, get_children, get_data, require_applied
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData, ZooKeeperPort


class Znodes:
    """Reads and writes the ZooKeeper of the controller under test. All methods raise ZooKeeperError."""

    def __init__(self, port: ZooKeeperPort) -> None:
        self.port = port

    async def read(self, path: str) -> Any:
        """Return the JSON of a znode, its text if that is no JSON, or None when the znode does not exist."""
        if (found := await get_data(self.port, path)) is None:
            return None
        text = (found.data or b"").decode(errors="replace")
        try:
            return json.loads(text)
        except ValueError:
            return text

    async def field(self, path: str, name: str) -> Any:
        """Return a field of the JSON object in a znode, or None when there is no such field."""
        found = await self.read(path)
        return found.get(name) if isinstance(found, dict) else None

    async def configs(self, path: str) -> dict[str, Any]:
        """Return the configs in a znode. A missing znode has none."""
        found = await self.field(path, "config")
        return found if isinstance(found, dict) else {}

    async def notifications(self, prefix: str) -> list[Any]:
        """Return the contents of the sequential znodes whose paths begin with `prefix`."""
        parent = paths.parent(prefix)
        children = [f"{parent}/{name}" for name in sorted(await get_children(self.port, parent) or ())]
        return [await self.read(path) for path in children if path.startswith(prefix)]

    async def write(self, values: Mapping[str, object]) -> None:
        """Create or replace znodes in one transaction. A value is JSON, or None for a znode without data."""
        await ensure_paths(self.port, {paths.parent(path) for path in values} - {"/"})
        ops = []
        for path, value in values.items():
            data = None if value is None else json.dumps(value).encode()
            exists = await get_data(self.port, path) is not None
            ops.append(SetData(path, data, ANY_VERSION) if exists else Create(path, data))
        require_applied("preparing ZooKeeper", ops, await self.port.multi(ops))
