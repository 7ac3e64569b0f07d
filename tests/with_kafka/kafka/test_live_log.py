"""`log follow`, `log view` and `log fetch` on Apache Kafka's controllers."""

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.quorum import Quorum
from tests.client.live_readers import LiveReaders, require_only_cluster_action, set_quota, until
from tests.support.profile import NIGHTLY, chosen
from tests.with_kafka.kafka.quorum_cluster import facts_when

SNAPSHOTS = {"metadata.log.max.record.bytes.between.snapshots": 300}


def snapshots_of(node):
    return [each for each in pykraft.open_log(node.folder / "data").reader.checkpoints if each.end.offset]


@pytest.mark.nightly
@pytest.mark.parametrize("version", chosen("3.9.1", nightly=("4.4.0",)))
def test_log_follow_and_log_view_show_each_change_exactly_once_across_failovers(version, tmp_path, kafka_class_path):
    """The commands are given one controller's address. They start once Kafka has a snapshot, and must load it first."""
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        quorum = Quorum(lab, [version] * 3, extra=SNAPSHOTS).start(new_cluster_id())
        addresses = [node.address for node in quorum.nodes.values()]
        facts_when(addresses, "all are registered", lambda facts: len(facts.image.controllers) == 3)
        set_quota(addresses, "first")
        until(lambda: all(map(snapshots_of, quorum.nodes.values())), "each has a snapshot")
        with LiveReaders(quorum.nodes[quorum.wait_leader()].address, tmp_path) as readers:
            readers.wait_for("first")
            assert facts_when(addresses, "a controller leads").quorum.observers == []
            for ending in chosen("kill", nightly=("stop",)):
                leader = quorum.wait_leader()
                for number in range(10):
                    set_quota(addresses, f"{ending}-{number}")
                    if number == 4:
                        getattr(quorum.nodes[leader], ending)()
                if NIGHTLY:
                    quorum.restart(leader)
            set_quota(addresses, "last")
            changes = readers.require_same_as(quorum.nodes[quorum.wait_leader()].folder / "data", "first", "last")
    assert any(each["kind"] == "controller-election" for each in changes)


@pytest.mark.nightly
@pytest.mark.parametrize("version", ["3.4.1", "4.4.0"])
def test_log_fetch_copies_a_log_whose_start_was_deleted_and_needs_only_cluster_action(
    version, tmp_path, kafka_class_path, capsys
):
    """The test is slow, because Kafka cleans its metadata log only once a minute."""
    jars.ensure(version)
    settings = SNAPSHOTS | {"metadata.max.retention.ms": 20_000, "super.users": None}
    with Lab(tmp_path, version) as lab:
        node = lab.kraft_controller(1, new_cluster_id(), extra=settings)
        set_quota([node.address], "first")
        until(lambda: snapshots_of(node), "there is a snapshot")
        first = snapshots_of(node)[0]
        until(lambda: not first.path.exists(), "the first snapshot is deleted")
        assert main(["log", "fetch", "--bootstrap-controller", node.address, "--to", str(tmp_path / "copy")]) == 0
        copy = pykraft.open_log(tmp_path / "copy")
        assert (
            first.end.offset
            < copy.reader.start_offset
            == copy.reader.checkpoints[0].end.offset
            < copy.reader.checkpoints[1].end.offset
        )
        assert len(copy.image().client_quotas) == 1
        assert main(["log", "compare", str(tmp_path / "copy"), str(node.folder / "data")]) == 0
        require_only_cluster_action(node.address, capsys)
