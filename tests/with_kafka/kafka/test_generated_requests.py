"""pykraft's broker responds to generated requests as Kafka's does.

The exceptions are listed in tools/generators/broker_differences.toml.

Every build sends a few request sequences on one release. The nightly run sends over 20,000 requests each for 3.9.1 and
4.4.0.
"""

import pytest

from pykraft.lab.prepare import prepare
from tests.support.profile import MANY_EXAMPLES, NIGHTLY, seeds
from tests.wire.themes import themes
from tests.wire.verdict import Verdict

RUNS = [
    pytest.param(theme, release, id=f"{name}-{release}", marks=[] if theme.ci_seeds and not at else pytest.mark.nightly)
    for name, theme in themes().items()
    for at, release in enumerate(theme.releases)
]


@pytest.mark.timeout(3600 if NIGHTLY else 900)
@pytest.mark.parametrize(("theme", "release"), RUNS)
def test_responses_differ_from_kafkas_only_in_the_documented_ways(tmp_path, theme, release):
    prepare(release)
    verdict, settings = Verdict(release), theme.settings(release)
    with (
        theme.sides.pykraft_side(release, settings) as pykraft,
        theme.sides.kafka_side(tmp_path, release, settings) as kafka,
    ):
        theme.prepare(kafka)
        theme.prepare(pykraft)
        for seed in seeds(theme.ci_seeds or 1, nightly=theme.nightly_seeds):
            verdict.add(seed, theme.replay(pykraft, theme.recorder(kafka, pykraft.versions, seed).run()))
    assert not verdict.problems, "\n".join(verdict.problems[:20])
    assert verdict.compared >= 0.95 * verdict.sent, "listed differences end too many episodes early"
    if MANY_EXAMPLES:
        assert verdict.compared >= theme.nightly_requests
        assert verdict.failing >= theme.nightly_failing
        assert verdict.keys >= theme.recorder.apis & pykraft.versions.keys() & kafka.versions.keys()
