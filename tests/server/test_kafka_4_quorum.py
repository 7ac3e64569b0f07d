"""Running controllers that stand for Kafka 4: feature upgrades, fetch sizes, addresses, and restarts of brokers."""

import pytest
import trio

import pykraft.testing
from pykraft.client.quorum import connected
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.image.metadata_version import FEATURE_NAME, KRAFT_VERSION, MetadataVersion
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.server.settings import settings_from_config

V = MetadataVersion


def ask(address, request):
    async def run():
        async with connected(address, 30) as node:
            return await node.ask(request, response_class(request.API_KEY))

    return trio.run(run)


def upgrade(address, levels, *, validate_only=False):
    updates = [FeatureUpdateKey(name, level, upgrade_type=1) for name, level in levels.items()]
    return ask(address, UpdateFeaturesRequestData(feature_updates=updates, validate_only=validate_only)).error_code


def finalized(address):
    response = ask(address, ApiVersionsRequestData("test", "1"))
    return {each.name: each.max_version_level for each in response.finalized_features}


@pytest.mark.integration
@pytest.mark.expiry
def test_an_upgrade_that_the_quorum_refuses_changes_no_other_feature_and_a_dry_run_says_so():
    with pykraft.testing.quorum(release="4.4", inter_broker_protocol_version="3.9") as quorum:
        quorum.wait(lambda image: len(image.controllers) == 3)
        leader = quorum.wait_leader(other_than=quorum.kill_leader())  # The dead voter has not reported to this one.
        levels = {FEATURE_NAME: V.IBP_4_4_IV2, KRAFT_VERSION: 1}
        for validate_only in (True, False):
            assert upgrade(leader.address, levels, validate_only=validate_only) == ErrorCode.INVALID_UPDATE_VERSION
        assert leader.read(lambda image: image.metadata_version) is V.IBP_3_9_IV0


@pytest.mark.integration
def test_only_an_upgrade_without_a_refused_feature_makes_the_quorum_dynamic():
    with pykraft.testing.controller(release="4.4", inter_broker_protocol_version="3.8") as c:
        assert upgrade(c.address, {FEATURE_NAME: 99, KRAFT_VERSION: 1}) == ErrorCode.INVALID_UPDATE_VERSION
        levels = {FEATURE_NAME: V.IBP_4_4_IV2, KRAFT_VERSION: 1}
        assert upgrade(c.address, levels, validate_only=True) == ErrorCode.NONE
        assert finalized(c.address) == {FEATURE_NAME: V.IBP_3_8_IV0}
        assert upgrade(c.address, levels) == ErrorCode.NONE
        assert finalized(c.address) == levels


@pytest.mark.integration
def test_the_record_that_4_0_writes_for_kraft_version_leaves_a_static_quorum_at_level_0():
    with pykraft.testing.controller(release="4.0", inter_broker_protocol_version="3.8") as c:
        assert upgrade(c.address, {KRAFT_VERSION: 1}) == ErrorCode.NONE
        assert KRAFT_VERSION not in finalized(c.address)


@pytest.mark.parametrize(
    ("release", "host", "advertised"),
    [("4.1", "", None), ("4.2", "", ("voter", 9094)), ("4.2", "0.0.0.0", ("voter", 9094)), ("4.2", "own", None)],
)
def test_a_listener_without_a_host_is_advertised_as_in_the_voters_from_4_2_on(release, host, advertised):
    properties = {"listeners": f"CONTROLLER://{host}:9093", "controller.quorum.voters": "1@voter:9094"}
    assert settings_from_config(ControllerConfig.from_properties(properties, release)).advertised == advertised


@pytest.mark.integration
def test_a_fixtures_broker_restarts_without_waiting_for_its_session():
    with pykraft.testing.cluster(brokers=2, release="4.4", broker_session_timeout_ms=120_000) as cluster:
        broker = cluster.brokers[max(cluster.brokers.keys())]
        broker.restart()
        assert not broker.refusals


@pytest.mark.integration
def test_simulated_brokers_take_the_ids_of_those_that_have_shut_down_without_a_wait():
    with pykraft.testing.controller(release="4.4", broker_session_timeout_ms=120_000) as c:
        for _ in range(2):
            with pykraft.testing.simulated_brokers(c, 1) as [broker]:
                broker.restart()
                broker.shut_down()
                assert not broker.refusals
