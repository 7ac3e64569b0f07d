"""Apache Kafka passes `pykraft conformance endpoint`. Only the nightly profile runs the suite at full length."""

import pytest

from pykraft.conformance.endpoint import search
from pykraft.lab.prepare import prepare
from tests.conformance.endpoint.proxy import Fault, proxied
from tests.conformance.endpoint.runs import compared, run
from tests.conformance.endpoint.sample_kafka import sample_kafka, with_sasl_and_acls, with_zookeeper
from tests.support.profile import NIGHTLY, seeds

OTHERS = [pytest.param(*each, marks=pytest.mark.nightly) for each in [("4.4.0", 3), ("3.9.1", 1), ("3.9.1", 3)]]


@pytest.mark.timeout(1800 if NIGHTLY else 900)
@pytest.mark.parametrize(("release", "brokers"), [("4.4.0", 1), *OTHERS])
def test_real_kafka_passes_the_endpoint_suite_in_strict_mode(tmp_path, monkeypatch, release, brokers):
    if not NIGHTLY:
        monkeypatch.setattr(search, "ROUNDS", (2, 0, 1, 0))
    prepare(release)
    with sample_kafka(tmp_path, brokers, release) as address:
        for seed in sorted({0, *seeds(1, nightly=5)}):
            code, report = run(tmp_path, address, "--strict", "--seed", seed)
            assert code == 0, [each.title for each in report.causes]
            assert release.startswith(report.target.version)
            assert compared(report) >= {"JoinGroup", "SyncGroup", "EndTxn", "TxnOffsetCommit"}
            assert ("ConsumerGroupHeartbeat" in compared(report)) == (release >= "4")


def assert_no_failure(directory, address, *words):
    for seed in sorted({0, *seeds(3, nightly=3)}):
        code, report = run(directory, address, "--seed", seed, *words)
        assert code == 0, [cause.title for cause in report.causes]


@pytest.mark.nightly
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("release", ["3.4.1", "3.9.1"])
def test_kafka_in_zookeeper_mode_passes_the_endpoint_suite(tmp_path, release):
    prepare(release)
    with with_zookeeper(tmp_path, release) as addresses:
        assert_no_failure(tmp_path, addresses)


@pytest.mark.nightly
@pytest.mark.timeout(3600)
def test_kafka_with_sasl_and_acls_passes_the_endpoint_suite_with_and_without_latency(tmp_path):
    prepare("4.4.0")
    with with_sasl_and_acls(tmp_path, "4.4.0") as near, proxied(near, Fault(latency_s=0.03)) as far:
        for addresses in near, far:
            assert_no_failure(tmp_path, addresses, "--command-config", tmp_path / "client.properties")
