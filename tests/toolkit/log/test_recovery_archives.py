"""`log recover` either treats an archive exactly like the directory packed in it, or refuses the archive."""

import io
import json
import shutil
import sys
import tempfile
import zipfile

import pytest

from pykraft.cli.log.common import log_path
from pykraft.cli.main import main
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.toolkit.log.errors import warn_once
from tests.toolkit.log.disks import messages, write_replica, write_segment
from tests.toolkit.log.logs import UNCHECKED, Log, topic, topic_id

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
FUTURE = f"a-0.{'0f' * 16}-future"


@pytest.fixture(autouse=True)
def cluster(tmp_path, monkeypatch):
    """Create data directories: `c` for a controller, `b1/one` and `b1/two` for broker 1, and `b2` for broker 2.

    Broker 2 gets a replica with five messages.
    """
    monkeypatch.chdir(tmp_path)
    (tmp_path / "private").mkdir()
    (tmp_path / "private-link").symlink_to("private")
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "private-link"))
    for name, node_id in (("c", 9), ("b1/one", 1), ("b1/two", 1), ("b2", 2)):
        (tmp_path / name).mkdir(parents=True)
        write_meta_properties(tmp_path / name, MetaProperties(CLUSTER_ID, node_id))
    log = Log(tmp_path / "c" / METADATA_DIRECTORY, (1, 2))
    log.add(FeatureLevelRecord("metadata.version", 25))
    log.add(*topic("a", [1, 2]))
    shutil.copytree(log.path, tmp_path / "b1/one" / METADATA_DIRECTORY)
    replica(tmp_path / "b2", 5)


def replica(data, end, name="a-0"):
    return write_replica(data, name, topic_id("a"), messages(end, 0), [(0, 0)])


@pytest.fixture
def recover(tmp_path, capsys, caplog):
    def call(*words):
        """Run `log recover`. Return its exit code, its output with the warnings, and the recovered segments."""
        shutil.rmtree("new", ignore_errors=True)
        caplog.clear()
        warn_once.cache_clear()  # Each command is a process of its own.
        code = main(["log", "recover", "c", "b2", *map(str, words), "--to", "new", "--node-id=9", "--json"])
        out, error = capsys.readouterr()
        found = json.loads(out or "{}") | {"directory_id": None, "error": error, "warnings": caplog.messages}
        return code, found, [each.read_bytes() for each in tmp_path.glob("new/*/*.log")]

    return call


@pytest.fixture(params=["gztar", "zip"])
def same(request, recover, tmp_path):
    def call(*words, inner="", code=0):
        """Assert that recovering from the directories in `b1` and from an archive of `b1` gives equal output, and
        return it.
        """
        expected = recover(*([tmp_path / "b1" / inner] if inner else sorted((tmp_path / "b1").iterdir())), *words)
        archive = shutil.make_archive("packed", request.param, "b1")
        shutil.rmtree("b1")
        shutil.move(archive, "b1")
        found = recover(tmp_path / "b1" / inner, *words)
        for each in expected[1].get("copies", ()):  # A copy has the name of its argument.
            each["log"] = each["log"].removesuffix("/one")
        assert found == expected
        assert expected[0] == code
        return expected[1]

    return call


def test_recover_reads_every_data_directory_in_an_archive(same, tmp_path):
    replica(tmp_path / "b1/two", 8)
    assert same("--lost-broker=1")["repaired_partitions"][0]["leader"] == 1


def test_the_recovery_plan_refers_to_replicas_by_their_paths_inside_the_archive(same, tmp_path):
    current, future = replica(tmp_path / "b1/one", 3), replica(tmp_path / "b1/one", 8, FUTURE)
    write_replica(tmp_path / "b1/one", "other-0", topic_id("other"), messages(1, 0), [])
    (tmp_path / "b1/one/other-0/partition.metadata").unlink()
    found = same()
    unidentified = str(tmp_path / "b1/one/other-0")
    assert (found["surplus_replicas"], found["future_replicas"]) == ([str(current), unidentified], [str(future)])
    assert found["stray_replicas"][0]["directory"] == unidentified


@pytest.mark.parametrize("damaged", ["a-0/leader-epoch-checkpoint", "meta.properties"])
def test_errors_name_the_path_inside_the_archive(damaged, same, tmp_path):
    (replica(tmp_path / "b1/one", 5).parent / damaged).write_text("version=7")
    assert f"b1/one/{damaged}" in same(code=2)["error"]


def test_warnings_name_the_path_inside_the_archive(recover, tmp_path):
    (replica(tmp_path / "b1/one", 5).parent / METADATA_DIRECTORY / "quorum-state").write_text("?")
    archive = shutil.make_archive("b1", "tar", "b1")
    assert recover(archive)[1]["warnings"][0].startswith(f"{archive}/one/{METADATA_DIRECTORY}/quorum-state")


@pytest.mark.parametrize("inner", ["", "two"])
def test_an_archive_of_a_broker_without_a_metadata_log_is_accepted(inner, same, tmp_path):
    shutil.rmtree(tmp_path / "b1/one" / METADATA_DIRECTORY)
    replica(tmp_path / "b1/two", 8)
    assert [each["log"] for each in same(inner=inner)["copies"]] == ["c"]


def test_an_archive_of_bare_partition_directories_is_not_mistaken_for_a_metadata_log(same, tmp_path):
    shutil.rmtree(tmp_path / "b1")
    replica(tmp_path / "b1", 8)
    assert "ordinary topic" in same(code=2)["error"]


def test_log_compare_does_not_mistake_an_archived_topic_partition_for_the_metadata_log(tmp_path, capsys):
    (tmp_path / "b2/a-0/partition.metadata").unlink()
    assert main(["log", "compare", "c", shutil.make_archive("b2", "tar", "b2")]) == 2
    assert "neither segments nor checkpoints" in capsys.readouterr().err


def test_a_renamed_metadata_log_is_still_found(recover, tmp_path):
    shutil.copytree(tmp_path / "c" / METADATA_DIRECTORY, tmp_path / "ticket/node-1")
    assert len(recover(shutil.make_archive("ticket", "tar", "ticket"), "--lost-broker=1")[1]["copies"]) == 2


def test_a_renamed_metadata_log_in_a_data_directory_is_used_only_if_it_is_named(tmp_path):
    (tmp_path / "c" / METADATA_DIRECTORY).rename("c/metadata")
    archive = shutil.make_archive("c", "tar", "c")
    for given, code in ("c", 2), (archive, 2), (f"{archive}/metadata", 0):
        assert main(["log", "recover", given, "--to", "new", "--node-id=9", *UNCHECKED]) == code


def test_recovery_trusts_a_segments_index_after_a_clean_shutdown(same, tmp_path):
    batches = messages(8, 0)
    batches[2] = bytes(len(batches[2]))
    write_segment(replica(tmp_path / "b1/one", 0), 0, batches)
    (tmp_path / "b1/one/.kafka_cleanshutdown").touch()
    assert same()["repaired_partitions"][0]["leader"] == 1


def test_recovery_lists_an_empty_partition_directory_as_unneeded_if_a_future_replica_has_the_data(same, tmp_path):
    (tmp_path / "b1/one/a-0").mkdir()
    replica(tmp_path / "b1/one", 8, FUTURE)
    assert same("--lost-broker=1")["surplus_replicas"] == [str(tmp_path / "b1/one/a-0")]


def test_a_directory_without_its_own_zip_entry_is_found(recover, tmp_path):
    replica(tmp_path / "b1/one", 8, FUTURE)
    with zipfile.ZipFile("b1.zip", "w") as archive:
        for each in filter(lambda each: each.is_file(), (tmp_path / "b1").rglob("*")):
            archive.write(each, each.relative_to(tmp_path))
        archive.writestr(f"b1/two/a-0/{0:020}.timeindex", "")
    assert recover("b1.zip", "--lost-broker=1")[1]["surplus_replicas"] == [str(tmp_path / "b1.zip/b1/two/a-0")]


@pytest.mark.parametrize(("link", "message"), [("b1/two/a-0", "is a link"), ("b1/disk-3", "b1.tar/disk-3")])
def test_an_archive_is_refused_if_a_link_may_stand_for_a_replica_or_a_disk(link, message, recover, tmp_path):
    (tmp_path / link).symlink_to(replica(tmp_path / "elsewhere", 8))
    code, found, _ = recover(shutil.make_archive("b1", "tar", "b1"), "--lost-broker=1")
    assert (code, message in found["error"]) == (2, True)


def test_recovery_counts_each_replica_once_if_the_same_archive_is_passed_twice(recover, tmp_path):
    replica(tmp_path / "b1/one", 8, FUTURE)
    found = recover(shutil.make_archive("b1", "tar", "b1"), "b2/../b1.tar/one", "--lost-broker=1")[1]
    assert (found["checked_replicas"], found["surplus_replicas"]) == (2, [])


def test_an_archive_can_be_read_from_stdin(recover, tmp_path, monkeypatch, request):
    replica(tmp_path / "b1/one", 5), replica(tmp_path / "b1/two", 3, FUTURE)
    content = (tmp_path / shutil.make_archive("b1", "tar", "b1")).read_bytes()
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(content)))
    log_path.cache_clear()
    request.addfinalizer(log_path.cache_clear)
    found = recover("-")[1]
    assert (found["copies"][1]["log"], found["surplus_replicas"]) == ("stdin", [f"stdin/two/{FUTURE}"])
