"""The conformance suite waits for a quorum leader that has not yet loaded its metadata."""

import pytest
import trio

import pykraft.testing
from pykraft.conformance.controller.discovery import Discovery
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.protocol.messages.api_versions_response import FinalizedFeatureKey


@pytest.mark.parametrize(
    ("release", "placeholder"), [("3.9", [FinalizedFeatureKey("metadata.version", 1, 1)]), ("4.4", [])]
)
def test_the_suite_ignores_the_features_that_kafka_reports_before_it_has_loaded_its_metadata(
    monkeypatch, release, placeholder
):
    """The placeholders are those of Kafka 3.9.1 and 4.4.0."""
    responses = []

    async def api_versions(discovery, address, request=Discovery.api_versions):
        responses.append(response := await request(discovery, address))
        if len(responses) <= 3:
            response.finalized_features_epoch, response.finalized_features = -1, placeholder
        return response

    with pykraft.testing.controller(release=release) as c:
        loaded = trio.run(Controller.find, Settings([c.address]))
        monkeypatch.setattr(Discovery, "api_versions", api_versions)
        assert trio.run(Controller.find, Settings([c.address])).finalized == loaded.finalized != {}
