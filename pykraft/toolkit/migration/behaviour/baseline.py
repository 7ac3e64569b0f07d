"""Stores the baseline in ZooKeeper: a record of the cluster's behaviour from before the migration.

The baseline is compressed JSON, split over the children of ROOT. ROOT names the children of the current baseline, and
is written after them, so an interrupted write leaves the previous baseline whole.
"""

import secrets
import zlib
from typing import Final

import msgspec

from pykraft.common.formats import check_format_version
from pykraft.toolkit.migration.behaviour.comparison import Difference
from pykraft.toolkit.migration.behaviour.copy_check import BeforeCopy
from pykraft.toolkit.migration.behaviour.observation import Facts, Observation
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.ops import get_children, get_data, make_path, require_applied, set_data
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

FORMAT_VERSION: Final = 1
ROOT: Final = "/pykraft-migration-baseline"
PART_BYTES_MAX: Final = 256 * 1024
JSON_BYTES_MAX: Final = 512 * 1024 * 1024
READ_ATTEMPTS_MAX: Final = 3
"""The number of attempts to read the baseline, which an orchestrator may replace while a dry run reads it."""

_REMEDY: Final = "delete it with its children; the next run records a new baseline"


class Baseline(msgspec.Struct, frozen=True, kw_only=True):
    """The recorded cluster behaviour with which each migration step is compared.

    `observation` is from the Unix time `recorded_s`, except that each comparison updates its end offsets. `is_late`
    means that a broker had already left ZooKeeper mode then. `fallen` keeps the end offsets that were seen to decrease,
    since new messages soon hide a decrease.

    `dynamic` has the dynamic broker configs at `recorded_s`, and `unserved` the ids of the stored topics and
    replicas that the brokers did not show even then. `before_copy` is renewed until the copy, and dropped once the copy
    has passed its check.
    """

    observation: Observation
    recorded_s: float
    is_late: bool = False
    fallen: list[Difference] = []
    dynamic: Facts | None = None
    unserved: list[str] = []
    before_copy: BeforeCopy | None = None


class _Head(msgspec.Struct, frozen=True):
    parts: list[str] = []


async def read_baseline(port: ZooKeeperPort) -> Baseline | None:
    """Return the stored baseline, if there is one. Raises FormatVersionError, ZnodeError, ZooKeeperError."""
    for _attempt in range(READ_ATTEMPTS_MAX):
        head, _ = await _read_head(port)
        if not head.parts:
            return None
        parts = [await get_data(port, f"{ROOT}/{name}") for name in head.parts]
        if None not in parts:
            return _decode(b"".join(part.data or b"" for part in parts if part is not None))
    raise ZnodeError(ROOT, "lacks one of its children", _REMEDY)


async def write_baseline(port: ZooKeeperPort, baseline: Baseline, acls: ZkAcls | None = None) -> None:
    """Replace the stored baseline. New znodes get `acls`, if given. Raises as `read_baseline` does."""
    if await get_data(port, ROOT) is None:
        await make_path(port, ROOT, None, acls=acls)
    _, version = await _read_head(port)
    former = await get_children(port, ROOT) or []
    data = zlib.compress(msgspec.json.encode(baseline))
    size, prefix = min(PART_BYTES_MAX, port.request_bytes_max // 2), secrets.token_hex(4)
    parts = {f"{prefix}-{start // size}": data[start : start + size] for start in range(0, len(data), size)}
    for name, part in parts.items():
        ops: list[Op] = [Create(f"{ROOT}/{name}", part, acls=acls)]
        require_applied("creating", ops, await port.multi(ops))
    await set_data(port, ROOT, msgspec.json.encode({"format": FORMAT_VERSION, "parts": list(parts)}), version)
    await _delete(port, [f"{ROOT}/{name}" for name in former])


async def delete_baseline(port: ZooKeeperPort) -> None:
    """Delete the stored baseline, if there is one. Raises ZooKeeperError."""
    names = await get_children(port, ROOT)
    if names is not None:
        await _delete(port, [*(f"{ROOT}/{name}" for name in names), ROOT])


async def _delete(port: ZooKeeperPort, paths: list[str]) -> None:
    if paths:
        ops: list[Op] = [Delete(path, ANY_VERSION) for path in paths]
        require_applied("deleting", ops, await port.multi(ops))


async def _read_head(port: ZooKeeperPort) -> tuple[_Head, int]:
    found = await get_data(port, ROOT)
    if found is None:
        return _Head(), ANY_VERSION
    try:
        fields = msgspec.json.decode(found.data or b"{}", type=dict[str, object])
        check_format_version(fields.get("format"), FORMAT_VERSION, f"the znode {ROOT}")
        return msgspec.convert(fields, _Head), found.stat.version
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ZnodeError(ROOT, f"cannot be read ({error})", _REMEDY) from error


def _decode(data: bytes) -> Baseline:
    try:
        reader = zlib.decompressobj()
        text = reader.decompress(data, JSON_BYTES_MAX)
        if not reader.eof:
            raise ZnodeError(ROOT, f"is cut short, or holds more than {JSON_BYTES_MAX >> 20} MiB", _REMEDY)
        return msgspec.json.decode(text, type=Baseline)
    except (zlib.error, msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ZnodeError(ROOT, f"cannot be read ({error})", _REMEDY) from error
