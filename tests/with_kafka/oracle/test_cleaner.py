"""Generated logs: pykraft compacts and deletes the same batches as Kafka's own log and cleaner."""

import pytest

from pykraft.broker.storage.compaction import _Round
from tests.with_kafka.oracle.cleaned_logs import History, kafkas_results


@pytest.mark.parametrize(
    ("version", "seeds"),
    [
        ("3.9.1", range(60)),
        pytest.param("3.9.1", range(60, 600), marks=pytest.mark.nightly),
        pytest.param("4.0.2", range(600), marks=pytest.mark.nightly),
    ],
    ids=str,
)
def test_compaction_and_retention_leave_the_same_batches_as_in_kafka(version, seeds, tmp_path, monkeypatch):
    if version == "3.9.1":  # Kafka keeps the last batch of a round only since 4.0, and pykraft in all releases.
        monkeypatch.setattr(_Round, "_is_last", lambda *arguments: False)
    histories = [History(seed) for seed in seeds]
    results = kafkas_results(version, histories, tmp_path)
    assert [found for each, result in zip(histories, results, strict=True) if (found := each.difference(result))] == []
