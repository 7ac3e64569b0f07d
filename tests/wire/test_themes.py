"""Tests of the comparison with Kafka that need no JVM: its coverage of APIs, and how it classifies differences."""

import pytest

from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.conformance.endpoint.trees import ABSENT
from tests.wire.comparison import Difference
from tests.wire.sides import CLOSED, pykraft_side
from tests.wire.themes import themes


@pytest.mark.integration
@pytest.mark.parametrize("release", ["3.9.1", "4.4.0"])
def test_requests_are_generated_for_every_api_that_a_broker_serves(release):
    generated = {key for each in themes().values() for key in each.recorder.apis}
    with pykraft_side(release) as side:
        assert side.versions.keys() - generated == (REJECTED_APIS.keys() if release == "4.4.0" else set())


@pytest.mark.parametrize(
    ("field", "kafka", "pykraft", "expected"),
    [
        ("topics.error_code", "INVALID_RECORD", "NONE", True),
        ("topics.error_code", "NONE", "INVALID_RECORD", False),
        ("topics", [{"partitions": [{"error_code": "INVALID_RECORD"}]}], ABSENT, True),
        ("topics", [{"partitions": [{"error_code": "NONE"}]}], ABSENT, False),
        ("", CLOSED, {"error_code": "NONE"}, True),
    ],
)
def test_accepting_a_request_that_kafka_rejects_is_classified_as_a_false_pass(field, kafka, pykraft, expected):
    assert Difference("Produce", 9, field, kafka, pykraft).is_false_pass is expected
