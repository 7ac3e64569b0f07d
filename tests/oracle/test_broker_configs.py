"""Each release has the broker configs that its KafkaConfig defines."""

import pytest

from pykraft.controller.configs.release_definitions import broker_definitions
from pykraft.controller.releases import Release
from pykraft.protocol.api import releases
from tests.oracle.broker_configs import definitions, kafkas_lines


@pytest.mark.nightly
@pytest.mark.parametrize("version", releases())
def test_the_definitions_are_kafkas(version):
    assert broker_definitions(Release.from_text(version)) == definitions(kafkas_lines(version))
