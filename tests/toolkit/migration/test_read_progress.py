import trio

from pykraft.testing import small_zookeeper
from pykraft.toolkit.migration.progress import read_progress
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.zookeeper.dump import dump_tree


async def test_progress_is_reported_only_for_slow_reads_and_does_not_change_their_result(monkeypatch, autojump_clock):
    monkeypatch.setattr(read_progress, "READS_PER_STEP", 10)
    port, lines = small_zookeeper(brokers=[1], topics={"orders": 40}).connect(), []
    expected = await dump_tree(ReportingPort(port, lines.append), with_acls=True)
    assert (expected, lines) == (await dump_tree(port, with_acls=True), [])
    read_acls = port.read_acls

    async def slow(paths):
        await trio.sleep(len(paths))
        return await read_acls(paths)

    monkeypatch.setattr(port, "read_acls", slow)
    assert await dump_tree(ReportingPort(port, lines.append), with_acls=True) == expected
    assert len(lines) >= len(expected) // 10
