"""A user's tests for the first release of 0.1.0, which has neither fixtures nor rules. Never edit this file."""

import pykraft.testing
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic


def test_a_controller_continues_on_its_directory(tmp_path):
    with pykraft.testing.controller(release="3.9-IV0", node_id=7, data_directory=tmp_path) as first:
        epoch = first.wait_event("leader", 60)["epoch"]
        cluster_id = first.cluster_id
    with pykraft.testing.controller(release="3.9-IV0", node_id=7, data_directory=tmp_path) as second:
        assert second.wait_event("leader", 60)["epoch"] > epoch
        assert second.cluster_id == cluster_id


def test_a_message_is_encoded_and_decoded():
    body = MetadataRequestData(topics=[MetadataRequestTopic(name="orders")]).encode(12)
    assert MetadataRequestData.decoder(12)(body).topics[0].name == "orders"
