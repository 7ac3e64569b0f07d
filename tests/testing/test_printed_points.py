"""Tests passing an offset or time printed by `history`, `diagnose` or `bisect` to other commands.

The state that those commands select must include the change that was printed.
"""

import json
import random
import re
import sys

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.testing import cluster, replay
from pykraft.testing.clusters.from_log.source import recorded_image
from pykraft.toolkit.log.files.reader import time_text
from pykraft.toolkit.log.records.formatting import clock
from tests.support.command import started
from tests.support.profile import MANY_EXAMPLES, chosen, seeds
from tests.toolkit.log.following import metadata_at
from tests.toolkit.log.logs import Log, change, objects, topic
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA

pytestmark = pytest.mark.integration

INCIDENT = DATA / "incident/follower"
OFFLINE = 208
"""The offset at which orders-7 loses its leader in INCIDENT. Its batch ends at offset 210."""
LOGS = chosen(
    INCIDENT,
    CONTROLLER_DATA,
    DATA / "shapes/grown-quorum",
    nightly=sorted(each for kind in ("shapes", "diagnosis") for each in (DATA / kind).iterdir() if each.is_dir()),
)
POINTS_MAX = 40 if MANY_EXAMPLES else 5


def image_of(capsys, path, point):
    assert main(["log", "image", str(path), "--until", str(point)]) == 0
    return json.loads(capsys.readouterr().out)


def assert_included_everywhere(capsys, path, point, offset):
    log = open_log(path)
    expected = [each for each in log.history() if each.offset <= offset]
    assert image_of(capsys, path, point)["offset"] >= offset

    def served(r):
        return [*open_log(r.data_directory).history()][: len(expected)]

    with replay(log, until=point, isolate=False) as r:
        last = r.last_offset
        r.advance(point)
        assert (served(r), r.offset, r.last_offset) == (expected, last, last)

    start, after_batch = recorded_image(path, point), log.image(last)
    assert start.offset >= offset
    assert all(each.partitions for each in start.topics_by_id.values())
    for name in (each.topic for each in expected if (each.kind, each.offset) == ("topic-created", offset)):
        assert start.topics_by_name[name].partitions.keys() == after_batch.topics_by_name[name].partitions.keys()


@pytest.mark.parametrize("seed", seeds(1, nightly=2))
@pytest.mark.parametrize("path", dict.fromkeys(LOGS), ids=lambda path: path.name)
def test_the_state_at_an_offset_or_time_from_log_history_or_diagnose_includes_the_reported_change(capsys, path, seed):
    log, rng = open_log(path), random.Random(seed)
    findings = [each for each in log.diagnose(risks=True) if each.timestamp_ms]
    changes = [each for name in log.image().topics_by_name for each in log.history(topic=name, partition=0)]
    printed = sorted({(each.offset, each.timestamp_ms) for each in (*log.history(), *changes, *findings)})
    for offset, time_ms in rng.sample(printed, min(len(printed), POINTS_MAX)):
        assert_included_everywhere(capsys, path, offset, offset)
        assert_included_everywhere(capsys, path, clock(time_ms, with_day=True, with_ms=True), offset)


def test_the_state_at_the_offset_or_time_printed_by_log_bisect_includes_the_reported_change(capsys):
    has_leader = "import json, sys; sys.exit(json.load(sys.stdin)['topics']['orders']['partitions']['7']['leader'] < 0)"

    def bisected(*options):
        assert main(["log", "bisect", str(INCIDENT), "--json", *options, "--", sys.executable, "-Sc", has_leader]) == 0
        return json.loads(capsys.readouterr().out)

    found = bisected("--from", "200")
    assert found["offset"] == bisected("--from", "200", "--until", str(OFFLINE))["offset"] == OFFLINE
    for point in (OFFLINE, time_text(found["timestamp_ms"])):
        assert_included_everywhere(capsys, INCIDENT, point, OFFLINE)


def test_the_state_at_a_time_printed_by_log_diagnose_includes_the_reported_change(capsys, caplog):
    assert main(["log", "diagnose", str(INCIDENT)]) == 1
    headline, *lines = capsys.readouterr().out.splitlines()
    offsets = {
        clock(each.timestamp_ms or 0, with_ms=True): each.offset for each in open_log(INCIDENT).diagnose(risks=True)
    }
    times = re.findall(r"(?:since|(?<!last) at) (\d\d:\d\d:[\d.]+)", "\n".join(lines))
    points = {re.search(r", (.*) UTC", headline)[1]: 434} | {each: offsets[each] for each in times}
    assert "08:10:48.738" in points
    for point, offset in points.items():
        assert_included_everywhere(capsys, INCIDENT, point, offset)
    assert not caplog.text


def test_selecting_a_time_without_milliseconds_logs_a_warning_if_that_second_has_later_changes(capsys, caplog):
    [finding] = [each for each in open_log(INCIDENT).diagnose() if each.offset == OFFLINE]
    second = re.search(r"since (\S+):", finding.text)[1]
    with replay(INCIDENT) as r:
        uses = (image_of, lambda _, path, point: recorded_image(path, point), lambda _, __, point: r.advance(point))
        for use in uses:
            caplog.clear()
            use(capsys, INCIDENT, second)
            assert "give offset 210" in caplog.text
    caplog.clear()
    for point in (f"{second}.738", f"{second}.737", "08:12:00", "-1m", 210):
        image_of(capsys, INCIDENT, point)
    assert not caplog.text


def test_selecting_a_log_position_by_time_logs_a_warning_if_timestamps_go_backwards(tmp_path, capsys, caplog):
    log = Log(tmp_path)
    log.add(*topic("early", [1]), after_s=10)
    offset = log.add(*topic("late", [1]), after_s=-5)
    assert "late" not in image_of(capsys, tmp_path, time_text(log.time_ms))["topics"]
    assert f"give offset {offset}" in caplog.text


def test_log_serve_and_replay_include_the_change_at_the_until_offset_even_in_mid_batch():
    def leader_at(address):
        partitions = metadata_at(int(address.rpartition(":")[2]))[1]
        return next(state[0] for (name, _, number), state in partitions.items() if (name, number) == ("orders", 7))

    with started("log", "serve", INCIDENT, "--isolate", "--until", str(OFFLINE)) as server:
        assert (server.ready["end_offset"], leader_at(server.ready["bootstrap_servers"])) == (211, -1)
    with replay(INCIDENT, until=OFFLINE) as r:
        assert OFFLINE in [each.offset for each in r.advance(topic="orders", kind="partition-offline")]


def test_a_cluster_from_a_log_cut_at_a_topic_record_has_all_partitions_of_that_topic(tmp_path, capsys, caplog):
    log = Log(tmp_path)
    first = log.offset + 1
    log.add(*topic("orders", [1], [2]), *topic("next", [3]))
    with cluster(from_log=tmp_path, until=first) as c:
        assert c.read(lambda image: {key: len(each.partitions) for key, each in image.topics_by_name.items()}) == {
            "orders": 2
        }
    assert image_of(capsys, tmp_path, first)["offset"] == first
    assert f"give offset {first + 2}" in caplog.text


def test_the_image_at_a_topics_creation_offset_includes_the_partitions_despite_a_clear_elr_record():
    log = open_log(DATA / "shapes/one-combined")
    created = next(log.history(topic="orders")).offset
    assert [*recorded_image(log, created).topics_by_name["orders"].partitions] == [0]


def test_selecting_an_offset_inside_a_metadata_transaction_logs_a_warning(tmp_path, capsys, caplog):
    log = Log(tmp_path)
    before = log.offset
    inside = log.add(BeginTransactionRecord(), *topic("orders", [1], [2])) - 1
    end = log.add(EndTransactionRecord())

    def has_warned():
        found = f"offset {inside} is inside the transaction that begins at offset {before + 1}" in caplog.text
        caplog.clear()
        return found

    assert (image_of(capsys, tmp_path, inside)["offset"], has_warned()) == (inside, True)
    assert (recorded_image(tmp_path, inside).offset, has_warned()) == (before, True)
    with replay(tmp_path, until=inside) as r:
        assert (r.advance(), r.read(lambda image: image.last_stable_offset), has_warned()) == ([], before, True)
    with replay(tmp_path) as r:
        assert (len(r.advance(inside)), r.offset, has_warned()) == (1, end, False)
    assert [each["offset"] for each in objects(capsys, "history", tmp_path, "--topic", "orders")] == [end]


def test_a_replay_succeeds_if_it_ends_before_a_corrupt_batch(tmp_path):
    log = Log(tmp_path)
    end = log.add(*topic("orders", [1], [2]))
    [segment] = tmp_path.iterdir()
    size = segment.stat().st_size
    log.idle(3)
    with segment.open("r+b") as file:
        file.seek(size + 30)
        file.write(b"damage")
    with replay(tmp_path, until=end - 1) as r:
        assert (len(r.advance()), r.offset) == (1, end)


def test_a_replay_stops_with_a_warning_before_a_batch_that_cannot_be_applied(tmp_path, caplog):
    log = Log(tmp_path)
    before = log.add(*topic("orders", [1, 2]))
    log.add(change("orders", 0, leader=2), change("unknown", 0, leader=2))
    with replay(tmp_path, until=before + 1) as r:
        r.advance()
        assert r.offset == r.last_offset == before
    assert f"offset {before + 1} is left out" in caplog.text
