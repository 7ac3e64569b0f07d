"""The same generated requests to pykraft's broker and to Kafka's: every difference is in tools/broker_differences.toml.

Every build runs a few episodes on 3.9.1. The nightly run has 20,000 requests for 3.9.1 and for 4.4.0.
"""

import os

import pytest

from pykraft.faults.kafkas_errors import kafkas_errors
from pykraft.journal.request import error_names
from pykraft.lab.prepare import prepare
from pykraft.protocol.api import ApiKey
from tests.wire.comparison import replay
from tests.wire.episodes import NOT_GENERATED, record
from tests.wire.listed import listed
from tests.wire.sides import kafka_side, pykraft_side

NIGHTLY = os.environ.get("PYKRAFT_PROFILE") == "nightly"
SEEDS = range(100 if NIGHTLY else 8)


@pytest.mark.timeout(3600 if NIGHTLY else 600)
@pytest.mark.parametrize("release", ["3.9.1", pytest.param("4.4.0", marks=pytest.mark.nightly)])
def test_every_difference_is_listed(tmp_path, release):
    prepare(release)
    problems, compared, sent, keys = [], 0, 0, set()
    with pykraft_side(release) as pykraft, kafka_side(tmp_path, release) as kafka:
        for seed in SEEDS:
            episode = record(kafka, pykraft.versions, seed)
            sent += len(episode.steps)
            for step, differences in replay(pykraft, episode):
                compared += 1
                keys.add(key := ApiKey(step.request.API_KEY))
                problems += [f"seed {seed}: {d}" for d in differences if d.is_false_pass or not listed(d, release)]
                if (known := kafkas_errors(key)) is not None:
                    unknown = set(error_names(step.response)) - {each.name for each in known}
                    problems += [f"faults/kafkas_errors.py lacks {each} for {key.name}" for each in unknown]
    assert not problems, "\n".join(problems[:20])
    assert compared >= 0.95 * sent, "listed differences end too many episodes early"
    if NIGHTLY:
        assert keys == pykraft.versions.keys() - NOT_GENERATED
