"""The sentences that describe each change in a metadata log."""

import itertools

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.formatting import BAD, WARN
from pykraft.toolkit.log.timeline.changes import changes
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.toolkit.ui.tracks import STARTING, Tracks
from tests.toolkit.log.logs import Log, broker
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA, RELEASES


def texts(path: str) -> dict[int, list[tuple[str, str]]]:
    """Return the (text, tone) of each change in a sample log, grouped by the offset of its history step."""
    steps = itertools.takewhile(lambda step: step is not None, History().read(StoredLog.at(DATA / path)))
    return {step.offset: [(each.text, each.tone) for each in changes(step)] for step in steps if step is not None}


def test_a_controlled_shutdown_is_described_with_its_leader_and_isr_changes() -> None:
    found = texts("replay/4.4.0")
    assert found[86][:3] == [
        ("Broker 2 in controlled shutdown", WARN),
        ("topic-1-0: leader 2 → none, in sync 2 → none", BAD),
        ("topic-2-0: leader 2 → 0, in sync 2 0 → 0", ""),
    ]
    assert found[88][0] == ("topic-2-0: ELR 2 → none", "")


def test_a_migration_is_described_with_the_copied_topics_acls_and_quotas() -> None:
    found = [text for text, _ in texts("log/controller-3.9.1")[113]]
    assert found[:3] == [
        "Migration from ZooKeeper: PRE_MIGRATION → MIGRATION",
        "Broker 2 unfenced",
        "Topic payments.v1 created, 3 partitions, replication factor 2",
    ]
    assert "ACL added: User:bob deny write, topic prefix pay from 10.0.0.1" in found
    assert "Quota of user (default), request_percentage: 50" in found
    assert "SCRAM-SHA-256 credential of alice set" in found


@pytest.mark.parametrize("release", RELEASES)
def test_every_history_step_of_a_recorded_log_yields_at_least_one_change_description(release: str) -> None:
    for step in History().read(StoredLog.at(DATA / "replay" / release)):
        if step is None:
            break
        assert [*changes(step)]


def test_the_timeline_tracks_broker_states_migration_and_under_replication() -> None:
    tracks, health = Tracks(), HealthTracker(MetadataImage())
    for step in History().read(StoredLog.at(CONTROLLER_DATA), observer=lambda _, *entry: health.add(*entry)):
        if step is None:
            break
        tracks.add(step, health)
        under_replicated = sum(
            len(state.isr) < len(state.replicas)
            for topic in step.image.topics_by_id.values()
            for state in topic.partitions.values()
        )
        assert tracks.under_replicated[step.number] == under_replicated
    assert [span.text for span in tracks.brokers[2]] == [STARTING, "unfenced"]
    assert tracks.states(7) == {0: "unfenced", 1: "unfenced", 2: STARTING}
    assert [span.text for span in tracks.migration] == ["PRE_MIGRATION", "MIGRATION"]


def test_fencing_an_already_fenced_broker_is_not_listed_as_a_change(tmp_path):
    log = Log(tmp_path)
    first, second = (log.add(broker(1, fenced=1)) for _ in range(2))
    found = texts(tmp_path)
    assert (found[first], found.get(second, [])) == ([("Broker 1 fenced", BAD)], [])
