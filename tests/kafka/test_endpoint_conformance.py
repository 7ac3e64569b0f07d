"""Apache Kafka passes `pykraft conformance endpoint`. Every build has one short run."""

import pytest

from pykraft.lab.prepare import prepare
from tests.conformance.endpoint.runs import SHORT, compared, run
from tests.conformance.endpoint.sample_kafka import sample_kafka
from tests.profile import NIGHTLY, seeds

OTHERS = [pytest.param(*each, marks=pytest.mark.nightly) for each in [("4.4.0", 3), ("3.9.1", 1), ("3.9.1", 3)]]


@pytest.mark.timeout(1800 if NIGHTLY else 600)
@pytest.mark.parametrize(("release", "brokers"), [("4.4.0", 1), *OTHERS])
def test_kafka_has_neither_a_failure_nor_a_warning(tmp_path, release, brokers):
    prepare(release)
    with sample_kafka(tmp_path, brokers, release) as address:
        for seed in sorted({0, *seeds(1, nightly=5)}):
            code, report = run(tmp_path, address, "--strict", "--seed", seed, *(() if NIGHTLY else SHORT))
            assert code == 0, [each.title for each in report.causes]
            assert release.startswith(report.target.version)
            assert compared(report) >= {"JoinGroup", "SyncGroup", "EndTxn", "TxnOffsetCommit"}
            assert ("ConsumerGroupHeartbeat" in compared(report)) == (release >= "4")
