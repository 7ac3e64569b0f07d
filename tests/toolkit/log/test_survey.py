"""Tests `pykraft log survey`, which summarizes a node's data directories in a file for `log recover`."""

import errno
import fcntl
import gzip
import json
import os
import shlex
import shutil
import stat
import subprocess
import zipfile
from functools import partial
from itertools import accumulate, groupby
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pykraft.core.log.batch import encode_batch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.toolkit.log.recovery.segment_reader import read_segment
from tests.support.command import PYKRAFT
from tests.toolkit.log.disks import write_replica, write_segment
from tests.toolkit.log.logs import Log, topic, topic_id
from tests.toolkit.log.recovery_operator import log_command, output_of


@pytest.fixture
def brokers(tmp_path, monkeypatch):
    """Create two brokers' data directories: `b1` with the metadata log and one message, `b2` with two messages."""
    monkeypatch.chdir(tmp_path)
    batches = [encode_batch([b"secret"], base_offset=offset, leader_epoch=0, timestamp_ms=1) for offset in (0, 1)]
    for node in (1, 2):
        data = write_replica(Path(f"b{node}"), "a-0", topic_id("a"), batches[:node], [(0, 0)]).parent
        write_meta_properties(data, MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", node))
    Log(Path("b1", METADATA_DIRECTORY), (1, 2)).add(FeatureLevelRecord("metadata.version", 25), *topic("a", [1, 2]))


def recover(*inputs):
    shutil.rmtree("new", ignore_errors=True)
    return log_command("recover", *inputs, "--to=new", "--node-id=9", "--json")


def advised(error):
    """Return the arguments of the `pykraft log` command with which an error ends."""
    return shlex.split(error.rpartition(": pykraft log ")[2])


def members(path):
    with zipfile.ZipFile(path) as archive:
        return {name: archive.read(name) for name in archive.namelist()}


def test_log_survey_modifies_no_input_and_its_output_has_no_record_values_or_passwords(brokers):
    def state():
        return {path: (path.stat().st_mtime_ns, path.stat().st_size) for path in Path("b1").rglob("*")}

    before = state()
    Path("server.properties").write_text("ssl.key.password=secret\n")
    found = json.loads(output_of("survey", "b1", "--config=server.properties", "--to=one", "--json"))
    assert (found["node_id"], found["replicas"], found["has_metadata_log"]) == (1, 1, True)
    assert (state(), stat.S_IMODE(Path("one").stat().st_mode)) == (before, 0o600)
    assert b"secret" not in b"".join(members("one").values())
    assert output_of("image", "one") == output_of("image", "b1")


@pytest.mark.parametrize("inputs", ["one two", "one two.gz", "one unpacked", "one two one"])
def test_recovery_from_surveys_equals_recovery_from_the_surveyed_directories(inputs, brokers):
    def result(*inputs):
        found = json.loads(recover(*inputs)[1])
        segments = [path.read_bytes() for path in Path("new").glob("*/*.log")]
        return found["checked_replicas"], [host["commands"] for host in found["hosts"]], segments

    expected = result("b1", "b2")
    for directory, name in (("b1", "one"), ("b2", "two")):
        output_of("survey", directory, "--to", name)
        shutil.rmtree(directory)
    Path("two.gz").write_bytes(gzip.compress(Path("two").read_bytes()))
    shutil.unpack_archive("two", "unpacked", "zip")
    assert result(*inputs.split()) == expected


@pytest.mark.parametrize("kind", [None, "gztar", "zip"])
@pytest.mark.parametrize("beside", ["a survey", "a data directory", "a metadata log"])
def test_recover_refuses_a_folder_or_archive_of_surveys_and_prints_a_command_that_reads_all(kind, beside, brokers):
    Path("all/hosts").mkdir(parents=True)
    output_of("survey", "b2", "--to=all/hosts/two")
    if beside == "a data directory":
        shutil.copytree("b1", "all/b1")
    else:
        if beside == "a metadata log":
            shutil.move(Path("b1", METADATA_DIRECTORY), "all")
        output_of("survey", "b1", "--to=all/one")
    code, _, error = recover(shutil.make_archive("all", kind, "all") if kind else "all")
    assert (code, Path("new").exists()) == (2, False)
    found = json.loads(output_of(*advised(error)))
    assert (found["checked_replicas"], found["repaired_partitions"][0]["leader"]) == (2, 2)


@pytest.mark.integration
def test_a_survey_that_was_cut_short_is_refused(brokers):
    output_of("survey", "b1", "--to=one")
    whole = Path("one").read_bytes()
    for size in (*range(0, len(whole), 17), len(whole) - 1):
        Path("cut").write_bytes(whole[:size])
        code, _, error = recover("cut", "b1", "b2")
        assert (code, Path("new").exists()) == (2, False)
        assert "cut short" in error or size < 50


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        (b'"format":1', b'"format":2,"disks":0', "upgrade pykraft"),
        (b'"name":"a-0"', b'"name":"../a-0"', "is not a survey"),
        (b'/b1"', b'/b1\\nEND"', "line break"),
        (b'"files":{', b'"files":{"more":1,', "cut short"),
        (b"MkU3", b"AAAA", "the cluster ids differ"),
    ],
)
def test_recover_refuses_a_survey_file_that_is_malformed_too_new_or_from_another_cluster(old, new, message, brokers):
    output_of("survey", "b1", "--to=one")
    with zipfile.ZipFile("changed", "w") as archive:
        for name, content in members("one").items():
            archive.writestr(name, content.replace(old, new))
    code, _, error = recover("changed", "b2")
    assert (code, message in error) == (2, True), error


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("b1 b2 --to=file", "one survey for each node"),
        ("b1 --to=b1/file", "must not change"),
        ("b1 --to=b2/meta.properties", "exists"),
        ("b1/a-0 --to=file", "has no meta.properties"),
        ("b1 missing --to=file", "missing"),
        ("b1 --config=missing --to=file", "missing"),
        ("b2 --to=file", "leader-epoch-checkpoint"),
    ],
)
def test_log_survey_with_invalid_input_exits_2_and_writes_nothing(words, message, brokers):
    Path("b2/a-0/leader-epoch-checkpoint").write_text("?")
    before = sorted(Path().rglob("*"))
    code, _, error = log_command("survey", *words.split())
    assert (code, message in error, sorted(Path().rglob("*"))) == (2, True, before)


@pytest.mark.integration
def test_log_survey_exits_2_if_a_running_node_has_locked_the_directory(brokers):
    with Path("b1/.lock").open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        command = [*PYKRAFT, "log", "survey", "b1", "--to=one"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, "a running node" in done.stderr) == (2, True)


@pytest.mark.integration
@given(
    epochs=st.lists(st.integers(0, 5), max_size=60).map(sorted), interval=st.integers(1, 9), zeros=st.integers(0, 99)
)
def test_leader_epoch_boundaries_are_found_through_the_index_without_a_full_segment_scan(
    epochs, interval, zeros, tmp_path_factory
):
    directory = tmp_path_factory.mktemp("segment")
    batches = [
        encode_batch([b"x"], base_offset=offset, leader_epoch=epoch, timestamp_ms=1)
        for offset, epoch in enumerate(epochs)
    ]
    write_segment(directory, 0, batches)
    index = directory / f"{0:020}.index"
    entries = index.read_bytes()
    index.write_bytes(b"".join(entries[at : at + 8] for at in range(0, len(entries), 8 * interval)) + bytes(zeros))
    ends = [*accumulate(len([*run]) for _, run in groupby(epochs))]
    segment, is_torn = read_segment(index.with_suffix(".log"), lambda _: pytest.fail("read whole"), is_trusted=True)
    assert (segment.runs, is_torn) == (tuple(zip([0, *ends], ends, sorted({*epochs}), strict=False)), False)


def lock(directory, monkeypatch):
    """Make a directory unreadable, which its mode does not do for root."""

    def refuse(read, path="."):
        if not isinstance(path, int) and Path(path).resolve() == directory.resolve():
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return read(path)

    for name in "scandir", "listdir":
        monkeypatch.setattr(os, name, partial(refuse, getattr(os, name)))


@pytest.fixture
def disks(brokers):
    """Put broker 1's data directory into `disks`, beside a second one."""
    write_meta_properties(
        write_replica(Path("disks/second"), "b-0", topic_id("b"), [], []).parent,
        MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", 1),
    )
    Path("b1").rename("disks/first")


COMMANDS = ["survey {} --to=one", "recover {} b2 --to=one --node-id=9"]


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("unreadable", ["disks/second", "disks/first/a-0.0123456789abcdef-delete"])
@pytest.mark.parametrize("given", ["disks", "disks/first disks/second"])
def test_a_directory_that_cannot_be_read_is_not_left_out(command, unreadable, given, disks, monkeypatch):
    Path(unreadable).mkdir(exist_ok=True)
    lock(Path(unreadable), monkeypatch)
    code, _, error = log_command(*command.format(given).split())
    if "Name its entries" in error:
        code, _, error = log_command(*advised(error))
    assert (code, unreadable in error, "Permission denied" in error, Path("one").exists()) == (2, True, True, False)


@pytest.mark.parametrize("moved_to", ["mounted", "mounted/kafka/my data"])
def test_the_command_for_a_folder_of_disks_names_those_behind_links_and_each_only_once(moved_to, disks, monkeypatch):
    Path(moved_to).parent.mkdir(parents=True, exist_ok=True)
    Path("disks/second").rename(moved_to)
    Path("disks/second").symlink_to("../mounted")
    Path("disks/latest").symlink_to("first")
    Path("disks/lost+found").mkdir()
    lock(Path("disks/lost+found"), monkeypatch)
    code, _, error = log_command("survey", "disks/", "--to=one", "--json")
    assert (code, Path("one").exists()) == (2, False)
    assert json.loads(output_of(*advised(error)))["replicas"] == 2


def test_an_archive_of_one_nodes_disks_is_surveyed_and_one_of_two_nodes_is_refused(disks):
    Path("disks/server.properties").write_text("node.id=1\n")
    found = json.loads(output_of("survey", shutil.make_archive("node", "zstdtar", "disks"), "--to=one", "--json"))
    assert (found["replicas"], found["has_metadata_log"]) == (2, True)
    assert "is a survey" in log_command("survey", "one", "--to=again")[2]
    shutil.move("b2", "disks")
    code, _, error = recover(shutil.make_archive("nodes", "tar", "disks"))
    assert code == 2
    assert json.loads(output_of(*advised(error)))["checked_replicas"] == 3


@pytest.mark.parametrize("kind", [None, "tar"])
@pytest.mark.parametrize("beside", ["one", "b1", "b1/__cluster_metadata-0/00000000000000000000.log"])
@pytest.mark.parametrize("second", ["empty", "compressed", "dangling link"])
def test_a_survey_that_a_search_would_not_recognise_is_not_left_out(kind, beside, second, brokers):
    output_of("survey", "b1", "--to=one")
    output_of("survey", "b2", "--to=two")
    Path("all").mkdir()
    Path(beside).copy_into("all")
    if second == "dangling link":
        Path("all/2.survey").symlink_to("gone")
    else:
        Path("all/2.survey").write_bytes(gzip.compress(Path("two").read_bytes()) if second == "compressed" else b"")
    code, _, error = recover(shutil.make_archive("all", kind, "all") if kind else "all", "--lost-broker=2")
    assert (code, "2.survey" in error, Path("new").exists()) == (2, True, False)
    if second == "empty":
        assert log_command(*advised(error))[0] == 2
    elif second == "compressed" and not beside.endswith(".log"):
        assert json.loads(output_of(*advised(error)))["repaired_partitions"][0]["leader"] == 2


@pytest.mark.parametrize("command", ["recover {} b2 --to=new --node-id=9", "compare {0} {0}", "survey {} --to=one"])
def test_json_output_can_name_a_directory_that_is_not_utf8(command, brokers):
    name = os.fsdecode(b"caf\xe9")
    try:
        Path("b1").rename(name)
    except OSError:
        pytest.skip("this file system takes only names in UTF-8")
    assert "caf" in json.dumps(json.loads(output_of(*command.format(name).split(), "--json").splitlines()[0]))
