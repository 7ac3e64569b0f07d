"""Storing the baseline, the record of a cluster's behaviour before its migration, in ZooKeeper."""

import json
import random
import zlib

import pytest

from pykraft.common.formats import FormatVersionError
from pykraft.toolkit.migration.behaviour.baseline import ROOT, Baseline, delete_baseline, read_baseline, write_baseline
from pykraft.toolkit.migration.behaviour.comparison import differences
from pykraft.toolkit.migration.behaviour.observation import EndOffsets, Observation
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import make_path
from pykraft.zookeeper.znodes import ZnodeError

from .observations import observation

FORMAT_1 = b"""{"observation":{"listener":"A","facts":{"topic":{"t":{"id":"x","partitions":"1"}}},
"end_offsets":{"t":{"topic_id":"x","offsets":[7]}},"gaps":{},"wrong_ids":{}},"recorded_s":1.5,"is_late":true,
"fallen":[{"aspect":"end-offset","subject":"t","key":"0","before":"9","now":"7"}],"added_later":0}"""


async def stored(head: bytes, part: bytes = b""):
    port = FakeZooKeeper().connect()
    await make_path(port, ROOT, head)
    await make_path(port, f"{ROOT}/a-0", part)
    return port


async def test_a_baseline_stored_in_format_1_is_read():
    baseline = await read_baseline(await stored(b'{"format":1,"parts":["a-0"]}', zlib.compress(FORMAT_1)))
    assert (baseline.recorded_s, baseline.is_late, baseline.fallen[0].id) == (1.5, True, "changed:end-offset:t:0")
    assert baseline.observation.end_offsets == {"t": EndOffsets("x", [7])}


@pytest.mark.parametrize(
    ("head", "part", "error"),
    [
        (b'{"format":2,"parts":7}', b"", FormatVersionError),
        (b"{", b"", ZnodeError),
        (b'{"parts":["gone"]}', b"", ZnodeError),
        (b'{"parts":["a-0"]}', b"not compressed", ZnodeError),
        (b'{"parts":["a-0"]}', zlib.compress(FORMAT_1)[:-9], ZnodeError),
        (b'{"parts":["a-0"]}', zlib.compress(b"[]"), ZnodeError),
    ],
)
async def test_a_damaged_or_newer_baseline_raises_with_its_znode_path(head, part, error):
    with pytest.raises(error, match=ROOT):
        await read_baseline(await stored(head, part))


async def test_an_interrupted_write_leaves_either_the_old_or_the_new_baseline_intact(monkeypatch):
    zookeeper = FakeZooKeeper()
    port = zookeeper.connect(request_bytes_max=800)
    old, new = (Baseline(observation=observation(offsets=(n, n)), recorded_s=n) for n in (1, 2))
    await write_baseline(port, old)
    multi, seen = port.multi, []

    async def failing(ops):
        nonlocal left
        if (left := left - 1) < 0:
            raise ZooKeeperError("gone")
        return await multi(ops)

    monkeypatch.setattr(port, "multi", failing)
    for allowed in range(20):
        left = allowed
        try:
            await write_baseline(port, new)
            break
        except ZooKeeperError:
            seen.append(await read_baseline(port))
    assert seen.count(old) >= 3
    assert seen.count(old) + seen.count(new) == len(seen)
    assert sorted(zookeeper.get_children(ROOT)) == sorted(json.loads(zookeeper.get(ROOT))["parts"])
    left = 1
    await delete_baseline(port)
    assert ROOT not in zookeeper.tree.nodes
    assert await read_baseline(port) is None


@pytest.mark.integration
async def test_a_baseline_of_200_000_partitions_can_be_stored_in_zookeeper_and_compared():
    rng, names = random.Random(1), [f"topic-{number}" for number in range(20_000)]
    replicas = [",".join(map(str, rng.sample(range(1001, 1101), 3))) for _ in range(5000)]
    large = Observation(
        listener="A",
        facts={"replicas": {name: {str(n): rng.choice(replicas) for n in range(10)} for name in names}},
        end_offsets={name: EndOffsets("id", [rng.getrandbits(40) + 1 for _ in range(10)]) for name in names},
    )
    zookeeper = FakeZooKeeper()
    await write_baseline(zookeeper.connect(), Baseline(observation=large, recorded_s=0))
    assert len(zookeeper.get_children(ROOT)) > 4
    baseline = await read_baseline(zookeeper.connect())
    large.end_offsets["topic-19999"].offsets[9] = 0
    assert [each.id for each in differences(baseline.observation, large)] == ["changed:end-offset:topic-19999:9"]
