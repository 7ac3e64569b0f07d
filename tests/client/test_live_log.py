"""Tests the `pykraft log` commands that read the metadata log from running pykraft controllers."""

import json
import socket
import stat

import pytest
import trio

import pykraft
from pykraft.cli.log import follow
from pykraft.cli.main import main
from pykraft.client import live_log, log_copy
from pykraft.client.live_log import LiveLog
from pykraft.client.log_copy import CopyError, LogCopy
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import LeaderIdAndEpoch
from pykraft.server import snapshots
from pykraft.testing import controller, quorum
from tests.client.live_readers import LiveReaders, require_only_cluster_action, set_quota, until

pytestmark = pytest.mark.integration
SNAPSHOTS = {"metadata_log_max_record_bytes_between_snapshots": 100}


def run(capsys, *words, code=0):
    assert main(["log", *map(str, words)]) == code, capsys.readouterr()
    return capsys.readouterr()


def snapshot_ends(data):
    return sorted(int(path.name[:20]) for path in data.glob("__cluster_metadata-0/*.checkpoint"))


def write_until(c, condition, name):
    def step():
        set_quota([c.address], f"{name}-{c.read(lambda image: image.offset)}")
        return condition()

    until(step, name)


def users(path):
    return [each.text for each in pykraft.open_log(path).history() if each.kind == "quota"]


def caught_up(live):
    trio.run(live.catch_up)
    return live.copy.directory


@pytest.mark.expiry
def test_log_follow_and_log_view_show_each_change_exactly_once_across_a_failover(tmp_path):
    with quorum(**SNAPSHOTS) as q:
        addresses = [each.address for each in q.controllers.values()]
        until(lambda: len(q.leader.read(lambda image: image.controllers)) == 3, "all are registered")
        set_quota(addresses, "first")
        with LiveReaders(q.leader.address, tmp_path) as readers:
            readers.wait_for("first")
            for number in range(6):
                set_quota(addresses, f"user-{number}")
                if number == 2:
                    q.kill_leader()
            set_quota(addresses, "last")
            changes = readers.require_same_as(q.leader.data_directory, "first", "last")
    assert any(each["kind"] == "controller-election" for each in changes)


def test_follow_starts_at_the_log_end_and_deletes_the_local_segments_that_it_has_read(monkeypatch, capsys):
    monkeypatch.setattr(log_copy, "SEGMENT_BYTES", 1)
    printed, segments = [], []

    def on_change(change, *, as_json):
        printed.append(change.text.split()[3])
        if len(printed) == 3:
            raise KeyboardInterrupt
        set_quota([c.address], f"user-{len(printed)}")

    def discard_before(copy, segment, discard=LogCopy.discard_before):
        discard(copy, segment)
        segments.append(min(copy.directory.glob("*.log")) == segment)

    monkeypatch.setattr(follow, "say", lambda text: set_quota([c.address], "user-0"))
    monkeypatch.setattr(follow, "print_entry", on_change)
    monkeypatch.setattr(LogCopy, "discard_before", discard_before)
    with controller(**SNAPSHOTS) as c:
        write_until(c, lambda: snapshot_ends(c.data_directory), "earlier")
        run(capsys, "follow", "--bootstrap-controller", c.address, "--config", "producer_byte_rate")
    assert printed == ["user-0,", "user-1,", "user-2,"]
    assert all(segments)


def test_the_leader_is_found_even_if_an_isolated_candidate_reports_a_higher_epoch(tmp_path):
    def stand_for_election(request, response):
        partition = response.responses[0].partitions[0]
        is_known = request.message.topics[0].partitions[0].current_leader_epoch == 99
        partition.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER if is_known else ErrorCode.FENCED_LEADER_EPOCH
        partition.current_leader, response.node_endpoints = LeaderIdAndEpoch(-1, 99), []

    with controller() as leader, controller(cluster_id=leader.cluster_id) as candidate:
        candidate.on("Fetch", change=stand_for_election, times=2)
        live = LiveLog([candidate.address, leader.address], None, LogCopy(tmp_path, has_history=True))
        caught_up(live)
    assert live.leader == leader.address


def test_log_commands_give_the_same_output_for_a_live_quorum_and_its_data_directory(tmp_path, capsys):
    with controller(metadata_max_idle_interval_ms=0) as c:
        c.wait(lambda image: image.controllers)
        set_quota([c.address], "alice")
        source = "--bootstrap-controller", c.address
        for words in ("history", "diagnose", "stats", "verify", "image", "image --until 5", "dump --json"):
            from_disk = run(capsys, *words.split(), c.data_directory / "__cluster_metadata-0").out
            assert without_files(run(capsys, *words.split(), *source).out) == without_files(from_disk), words
        assert run(capsys, "compare", c.data_directory, *source).out.count("most advanced") == 2
        run(capsys, "view", "--export", tmp_path / "page.html", *source)
        assert "alice" in run(capsys, "history", *source).out
        sent = c.requests("Fetch")
        assert {(each.message.replica_id, each.message.replica_state.replica_id) for each in sent} == {(-1, -1)}
        keys = {type(each.message).__name__.removesuffix("RequestData") for each in c.journal}
        assert keys == {"AlterClientQuotas", "ApiVersions", "DescribeCluster", "DescribeQuorum", "Fetch"}


def without_files(text):
    """Return the output lines without file names and "Checked" lines, which differ between live and stored logs."""
    kept = [line for line in text.splitlines() if not line.startswith(("Checked:", "Not checked:"))]
    lines = [json.loads(line) if line.startswith('{"') else line for line in kept]
    return [line | {"file": ""} if isinstance(line, dict) else line for line in lines]


@pytest.mark.parametrize("voters", [{}, {"controller_quorum_voters": "1@127.0.0.1:0"}], ids=["dynamic", "static"])
def test_log_fetch_also_saves_the_records_that_precede_the_newest_snapshot(voters, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(log_copy, "SEGMENT_BYTES", 1)
    with controller(node_id=1, **SNAPSHOTS, **voters) as c:
        set_quota([c.address], "early")
        c.restart()  # The records before the snapshot are of an older epoch.
        end = c.read(lambda image: image.offset)
        # A snapshot's file exists before the controller serves it, but the next one is begun only after that.
        write_until(c, lambda: snapshot_ends(c.data_directory)[-2:-1] > [end], "later")
        saved = json.loads(run(capsys, "fetch", "--bootstrap-controller", c.address, "--to", tmp_path, "--json").out)
        assert users(tmp_path) == users(c.data_directory) != []
        run(capsys, "compare", tmp_path, c.data_directory)
    assert (saved["cluster_id"], saved["first_offset"]) == (c.cluster_id, int(bool(voters)))
    assert snapshot_ends(tmp_path)[-1] > end
    assert {stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*") if path.is_file()} == {0o600}
    run(capsys, "verify", tmp_path)
    assert "not an empty" in run(capsys, "fetch", "--bootstrap-controller", c.address, "--to", tmp_path, code=2).err


def test_a_log_copy_resumes_without_a_snapshot_download_after_the_leader_restarts_and_snapshots(tmp_path):
    with controller() as c:
        live = LiveLog([c.address], None, LogCopy(tmp_path, has_history=False))
        caught_up(live)
        set_quota([c.address], "missed")
        c.stop()
        data = c.data_directory
        with controller(data_directory=data, **SNAPSHOTS) as later:
            write_until(later, lambda: snapshot_ends(data), "later")
            assert users(caught_up(LiveLog([later.address], None, live.copy))) == users(data) != []
            assert not later.requests("FetchSnapshot")


def test_a_log_copy_restarts_from_a_snapshot_when_the_leader_has_deleted_its_next_offset(tmp_path, monkeypatch):
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 20)
    with controller(metadata_max_retention_bytes=4000, metadata_max_idle_interval_ms=0, **SNAPSHOTS) as c:
        live = LiveLog([c.address], None, LogCopy(tmp_path, has_history=False))
        caught_up(live)
        end = live.copy.end.offset
        write_until(c, lambda: snapshot_ends(c.data_directory)[-1:] > [end], "early")
        first = snapshot_ends(c.data_directory)[-1]
        write_until(c, lambda: snapshot_ends(c.data_directory)[0] > first, "late")
        image = pykraft.open_log(caught_up(live)).image()
        assert image.client_quotas == c.read(lambda image: image.client_quotas)
    assert pykraft.open_log(tmp_path).reader.start_offset == live.copy.start_offset > end


def test_a_copy_of_a_live_log_omits_records_above_the_high_watermark(tmp_path):
    with controller() as c:
        set_quota([c.address], "committed")
        end = c.read(lambda image: image.offset) + 1
        set_quota([c.address], "uncommitted")

        def lower(request, response):
            response.responses[0].partitions[0].high_watermark = end

        c.on("Fetch", change=lower, times=None)
        log = pykraft.open_log(caught_up(LiveLog([c.address], None, LogCopy(tmp_path, has_history=True))))
    assert log.image().offset == end - 1


def test_a_log_copy_fails_if_the_quorum_has_lost_records_that_were_already_copied(tmp_path):
    with controller() as c:
        for number in range(10):
            set_quota([c.address], f"user-{number}")
        copy = LogCopy(tmp_path, has_history=True)
        caught_up(LiveLog([c.address], None, copy))
    other = controller(cluster_id=c.cluster_id, metadata_max_idle_interval_ms=0)
    with other as empty, pytest.raises(CopyError, match="recovered or replaced"):
        caught_up(LiveLog([empty.address], None, copy))


def test_reading_the_live_log_requires_only_the_cluster_action_permission(capsys):
    with controller(authorizer_class_name=STANDARD_AUTHORIZER, allow_everyone_if_no_acl_found="true") as c:
        c.wait(lambda image: image.controllers)
        require_only_cluster_action(c.address, capsys)


def test_without_a_leader_the_error_advises_reading_the_data_directory(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(live_log, "LEADER_WAIT_S_MAX", 0.0)
    with controller() as c:
        c.on("Fetch", error="NOT_LEADER_OR_FOLLOWER", times=None)
        words = "fetch", "--bootstrap-controller", c.address, "--to", tmp_path / "copy"
        assert "read the data directory" in run(capsys, *words, code=2).err
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        words = "fetch", "--bootstrap-controller", f"127.0.0.1:{closed.getsockname()[1]}", "--to", tmp_path / "copy"
        assert "no controller was reached" in run(capsys, *words, code=2).err
    assert not [*tmp_path.iterdir()]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("history", "name the path of a log or give --bootstrap-controller"),
        ("dump", "name the path of a log or give --bootstrap-controller"),
        ("stats . --bootstrap-controller 127.0.0.1:1", "not both"),
        ("image . --command-config client.properties", "--command-config is for --bootstrap-controller"),
        ("compare .", "name a second log"),
    ],
)
def test_a_log_command_requires_either_a_path_or_a_controller_address(words, message, capsys):
    assert message in run(capsys, *words.split(), code=2).err
