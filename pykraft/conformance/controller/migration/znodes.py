"""The znodes of a migration as plain JSON, so that the cases do not rest on pykraft's own codecs for them."""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import ensure_paths, get_children_many, get_data, get_data_many, require_applied
from pykraft.zookeeper.port import ANY_VERSION, ChildrenResult, Create, DataResult, SetData, ZooKeeperPort


class Znodes:
    """Reads and writes the ZooKeeper of the controller under test. All methods raise ZooKeeperError."""

    def __init__(self, port: ZooKeeperPort) -> None:
        self.port = port

    async def read(self, path: str) -> Any:
        """Return the JSON of a znode, its text if that is no JSON, or None when the znode does not exist."""
        found = await get_data(self.port, path)
        return None if found is None else _content(found)

    async def read_all(self, wanted: Sequence[str]) -> dict[str, tuple[Any, int]]:
        """Return the JSON content and the version of each wanted znode that exists, by path."""
        results = zip(wanted, await get_data_many(self.port, wanted), strict=True)
        return {path: (_content(found), found.stat.version) for path, found in results if isinstance(found, DataResult)}

    async def children(self, *parents: str) -> list[str]:
        """Return the full paths of these znodes' children. Missing parents are skipped."""
        results = zip(parents, await get_children_many(self.port, parents), strict=True)
        return [
            f"{parent}/{name}"
            for parent, found in results
            if isinstance(found, ChildrenResult)
            for name in sorted(found.children)
        ]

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
        children = await self.children(paths.parent(prefix))
        sequential = [path for path in children if path.removeprefix(prefix).isdecimal()]
        return [content for content, _ in (await self.read_all(sequential)).values()]

    async def write(self, values: Mapping[str, object]) -> None:
        """Create or replace znodes in one transaction. A value is JSON, or None for a znode without data."""
        await ensure_paths(self.port, {paths.parent(path) for path in values} - {"/"})
        ops, existing = [], await self.read_all(list(values))
        for path, value in values.items():
            data = None if value is None else json.dumps(value).encode()

            ops.append(SetData(path, data, ANY_VERSION) if path in existing else Create(path, data))
        require_applied("preparing ZooKeeper", ops, await self.port.multi(ops))


def _content(znode: DataResult) -> Any:
    text = (znode.data or b"").decode(errors="replace")
    try:
        return json.loads(text)
    except ValueError:
        return text
