"""The simulated broker forwards exactly the APIs that the controller accepts in Envelope requests."""

import pytest

from pykraft.broker.controller_client.forwarder import FORWARDABLE
from pykraft.core.controller.releases import Release
from pykraft.protocol.api import releases
from pykraft.server.registry import handler


@pytest.mark.integration
def test_the_forwarded_apis_are_those_that_the_controller_accepts():
    keys = {key for release in releases() for key in Release.from_text(release).apis}
    assert {key for key in keys if handler(key).forwardable} == FORWARDABLE
