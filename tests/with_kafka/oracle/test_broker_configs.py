"""pykraft's config definitions for each Kafka release match that release's KafkaConfig and LogConfig."""

import pytest

from pykraft.core.controller.configs.release_definitions import TABLE
from pykraft.lab import jars
from pykraft.protocol.api import releases
from tests.with_kafka.oracle.broker_configs import kafkas_lines

OTHERS = [pytest.param(each, marks=pytest.mark.nightly) for each in releases() if each != jars.DEFAULT_VERSION]


@pytest.mark.parametrize("version", [jars.DEFAULT_VERSION, *OTHERS])
def test_the_config_definitions_of_each_release_match_kafkas(version):
    rows = (line.rsplit("\t", 1) for line in TABLE.read_text("utf-8").splitlines())
    assert [line for line, having in rows if jars.release(version) in having.split()] == kafkas_lines(version)
