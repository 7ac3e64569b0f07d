"""Tests `pykraft log recover` on logs written by Kafka's and pykraft's controllers.

The tests that start Apache Kafka on a recovered log are in tests/with_kafka/kafka.
"""

import fcntl
import shlex
import shutil
import stat
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.core.log.batch import ControlRecordType, encode_batch, encode_control_batch
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.core.log.quorum_state import read_quorum_state, write_quorum_state
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode, VoterSet
from pykraft.lab.ports import free_port
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.testing import controller
from tests.client.live_readers import set_quota, until
from tests.support.command import PYKRAFT
from tests.toolkit.log.logs import INCIDENT, UNCHECKED, objects

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
NODE_IDS = {"behind": 3000, "leader": 3001, "successor": 11}
"""Maps the directory of each copy of the metadata log to a node id.

The most advanced copy, `successor`, is given a broker's id.
"""


@pytest.fixture(autouse=True)
def copies(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, node_id in NODE_IDS.items():
        shutil.copytree(INCIDENT / name, tmp_path / name)
        write_meta_properties(tmp_path / name, MetaProperties(CLUSTER_ID, node_id))


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def segment(directory):
    return next(directory.glob(f"{METADATA_DIRECTORY}/*.log"))


def append(directory, record, offset, epoch):
    with segment(directory).open("ab") as file:
        file.write(encode_batch([encode_record(record, 0)], base_offset=offset, leader_epoch=epoch, timestamp_ms=2**41))


def make_dynamic(directory):
    """Make the log's quorum dynamic by appending the control records for a set of three voters."""
    image = pykraft.open_log(directory).image()
    nodes = [VoterNode(ReplicaKey(3000 + at, bytes([at + 1]) * 16), {"C": ("127.0.0.1", 1 + at)}) for at in range(3)]
    records = VoterSet(nodes).control_records()
    with segment(directory).open("ab") as file:
        file.write(encode_control_batch(records, base_offset=image.offset + 1, leader_epoch=4, timestamp_ms=2**41))


def test_the_recovered_log_extends_the_most_advanced_copy_with_a_higher_epoch(tmp_path, capsys):
    write_quorum_state(tmp_path / "behind" / METADATA_DIRECTORY, QuorumStateData(leader_epoch=5000))
    whole = segment(tmp_path / "successor").read_bytes()
    segment(tmp_path / "successor").write_bytes(whole + (439).to_bytes(8) + whole[8:30])
    before, target = contents(tmp_path), tmp_path / "new"
    [found] = objects(capsys, "recover", *UNCHECKED, *NODE_IDS, "--to", "new")
    assert {path: data for path, data in contents(tmp_path).items() if target not in path.parents} == before
    assert (found["source"], found["node_id"], found["last_offset"]) == ("successor", 3001, 438)
    assert "The records of leader from offset 435 on" in found["losses"][2]
    assert segment(target).read_bytes().startswith(whole)
    epochs = read_quorum_state(target / METADATA_DIRECTORY).leader_epoch, pykraft.open_log(target).image().epoch
    assert epochs == (found["epoch"], found["epoch"]) > (5000, 5000)
    assert (read_meta_properties(target).cluster_id, read_meta_properties(target).node_id) == (CLUSTER_ID, 3001)
    assert {stat.S_IMODE(path.stat().st_mode) for path in contents(target)} == {0o600}
    assert main(["log", "verify", "new"]) == 0


def test_recovery_changes_the_voter_set_one_voter_at_a_time(tmp_path, capsys):
    make_dynamic(tmp_path / "successor")
    [found] = objects(capsys, "recover", *UNCHECKED, "successor", "--to", "new", "--node-id", "3002")
    sets = [
        {voter.key for voter in VoterSet.decode(value)}
        for _, _, batch in pykraft.open_log("new").reader.batches()
        for kind, value in zip(batch.control_types, batch.values, strict=False)
        if kind == ControlRecordType.KRAFT_VOTERS
    ]
    assert sets[-1] == {(3002, read_meta_properties(tmp_path / "new").directory_id)}
    assert all(len(old - new) <= 1 and len(new - old) <= 1 for old, new in pairwise(sets))
    assert (found["endpoint"], found["kraft_version"]) == ("127.0.0.1:3", 1)


@pytest.mark.integration
def test_a_dynamic_quorum_recovered_from_a_snapshot_works_with_a_single_controller(tmp_path, capsys):
    with controller(data_directory=tmp_path / "old", metadata_log_max_record_bytes_between_snapshots=1) as c:
        set_quota([c.address], "alice")
        end = c.read(lambda image: image.offset)
        until(
            lambda: [each for each in pykraft.open_log("old").reader.checkpoints if each.end.offset > end], "a snapshot"
        )
    segment(tmp_path / "old").unlink()
    port = free_port()
    objects(capsys, "recover", *UNCHECKED, "old", "--to", "new", "--node-id", 9, "--endpoint", f"127.0.0.1:{port}")
    with controller(data_directory=tmp_path / "new", node_id=9, port=port) as c:
        set_quota([c.address], "bob")
        assert len(c.read(lambda image: image.client_quotas)) == 2


@pytest.mark.integration
@pytest.mark.parametrize("has_run_alone", [False, True])
def test_three_controllers_recovered_from_the_same_log_form_a_static_quorum(has_run_alone, tmp_path, capsys):
    ports = {node_id: free_port() for node_id in (3000, 3001, 3002)}
    voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in ports.items())
    for node_id in [3000] if has_run_alone else ports:
        [found] = objects(capsys, "recover", *UNCHECKED, "successor", "--to", node_id, "--node-id", node_id)
    if has_run_alone:
        alone = {"port": ports[3000], "controller_quorum_voters": voters.partition(",")[0]}
        with controller(node_id=3000, data_directory=tmp_path / "3000", **alone) as c:
            set_quota([c.address], "bob")
        subprocess.run(shlex.split(found["steps"][-1].splitlines()[-1]), cwd="3000", check=True)
        for node_id in (3001, 3002):
            shutil.copytree(f"3000/{METADATA_DIRECTORY}", f"{node_id}/{METADATA_DIRECTORY}")
            write_meta_properties(tmp_path / str(node_id), MetaProperties(CLUSTER_ID, node_id, b"%16d" % node_id))
    assert len({segment(tmp_path / str(node_id)).read_bytes() for node_id in ports}) == 1
    with ExitStack() as stack, ThreadPoolExecutor(3) as threads:

        def start(node_id):
            settings = {"controller_quorum_voters": voters, "controller_quorum_election_timeout_ms": 200}
            data = tmp_path / str(node_id)
            return stack.enter_context(
                controller(node_id=node_id, port=ports[node_id], data_directory=data, **settings)
            )

        nodes = [*threads.map(start, ports)]
        set_quota([each.address for each in nodes], "alice")
        for each in nodes:
            each.wait(lambda image: image.client_quotas and "orders" in image.topics_by_name, 60)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("leader --to behind", "is not an empty directory"),
        ("leader --to leader/new", "must not change"),
        ("bare --to bare/new", "must not change"),
        ("leader bare --to new", "is of another cluster"),
        ("successor --to new", "give the new controller's --node-id; the voters were 3000, 3001, 3002"),
        ("leader --to new --node-id 11", "11 is the id of a broker"),
        ("leader --to new --node-id -2", "is not a node id"),
        ("leader --to new --cluster-id AAAAAAAAAAAAAAAAAAAAAw", "the cluster ids differ"),
        ("leader --to new --cluster-id x", "copy it from a broker's meta.properties"),
        (f"{shlex.quote(str(INCIDENT))}/leader --to new", "give --cluster-id"),
        ("leader --to new --endpoint 127.0.0.1:9093", "the quorum is static"),
        ("behind --to new", "leave this copy out"),
        ("successor --to new --node-id 7", "give --endpoint"),
    ],
    ids=lambda text: text.rpartition("/")[2],
)
def test_a_rejected_recovery_writes_nothing(words, message, tmp_path, capsys):
    make_dynamic(tmp_path / "successor")
    data = bytearray(segment(tmp_path / "behind").read_bytes())
    data[5000] ^= 1
    segment(tmp_path / "behind").write_bytes(data)
    shutil.copytree(INCIDENT / "leader", tmp_path / "bare")
    with segment(tmp_path / "bare").open("r+b") as file:
        file.truncate(pykraft.open_log("bare").reader.place_of(437).position)
    append(tmp_path / "bare", BeginTransactionRecord(), 437, 2)
    before = sorted(tmp_path.rglob("*"))
    assert main(["log", "recover", *shlex.split(words)]) == 2
    assert message in capsys.readouterr().err
    assert sorted(tmp_path.rglob("*")) == before


@pytest.mark.integration
def test_the_directory_of_a_running_node_is_rejected(tmp_path):
    with (tmp_path / "leader/.lock").open("w") as file:
        fcntl.lockf(file, fcntl.LOCK_EX)
        command = [*PYKRAFT, "log", "recover", "leader", "--to", "new"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, "stop all controllers and brokers first" in done.stderr) == (2, True)


def test_recover_reports_an_open_metadata_transaction_as_lost(tmp_path, capsys):
    append(tmp_path / "leader", BeginTransactionRecord(), 438, 2)
    [found] = objects(capsys, "recover", *UNCHECKED, "leader", "--to", "new")
    assert "transaction from offset 438 on" in found["losses"][2]


def test_cluster_and_node_id_are_found_from_within_the_log_directory(tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path / "leader" / METADATA_DIRECTORY)
    [found] = objects(capsys, "recover", *UNCHECKED, ".", "--to", tmp_path / "new")
    assert (found["cluster_id"], found["node_id"]) == (CLUSTER_ID, 3001)


@pytest.mark.parametrize(
    ("has_snapshot", "advice", "last_offset"),
    [(True, "remove that segment and all earlier ones", 95), (False, "and remove the later segments", 4)],
)
def test_recovery_succeeds_after_the_operator_repairs_a_corrupt_segment_as_the_error_advises(
    has_snapshot, advice, last_offset, tmp_path, capsys
):
    directory = shutil.copytree(INCIDENT.parent / "replay/3.9.1", tmp_path / "copy")
    log = pykraft.open_log(directory)
    split, damaged = log.reader.place_of(50), log.reader.place_of(5)
    data, later = bytearray(split.path.read_bytes()), directory / f"{split.offset:020}.log"
    data[damaged.position + 70] ^= 1
    split.path.write_bytes(data[: split.position])
    later.write_bytes(data[split.position :])
    if not has_snapshot:
        log.reader.checkpoints[0].path.unlink()
    words = ["recover", *UNCHECKED, "copy", "--to", "new", "--node-id", "3000", "--cluster-id", CLUSTER_ID]
    assert main(["log", *words]) == 2
    assert advice in capsys.readouterr().err
    split.path.write_bytes(data[: damaged.position])
    (split.path if has_snapshot else later).unlink()
    [found] = objects(capsys, *words)
    assert found["last_offset"] == last_offset
