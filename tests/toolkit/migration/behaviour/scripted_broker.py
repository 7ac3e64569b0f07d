"""A fake broker with configurable responses that records its requests, for testing the migration's behaviour check."""

import itertools
from contextlib import suppress

import trio

from pykraft.config.listeners import SecurityProtocol
from pykraft.protocol.api import ApiKey, release_apis, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_request, encode_response
from pykraft.protocol.messages import api_versions_response as versions
from pykraft.protocol.messages import create_topics_response as created
from pykraft.protocol.messages import describe_client_quotas_response as quotas
from pykraft.protocol.messages import describe_configs_response as configs
from pykraft.protocol.messages import fetch_response as fetched
from pykraft.protocol.messages import list_offsets_response as offsets
from pykraft.protocol.messages import metadata_response as metadata
from pykraft.toolkit.migration.behaviour.listener import Listener
from pykraft.toolkit.migration.behaviour.observer import Target
from pykraft.transport import FrameStream

TOPIC_ID = bytes(range(16))
_GUARDED = (ApiKey.DESCRIBE_ACLS, ApiKey.DESCRIBE_CLIENT_QUOTAS, ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS)


class ScriptedBroker:
    """Broker 1, with the topic `orders` of one partition. The first `offset_errors` ListOffsets requests fail."""

    def __init__(self) -> None:
        self.requests, self.known_brokers = [], [1]
        self.quota, self.is_denied, self.offset_errors = "producer_byte_rate", False, 0
        self.controller_ids = itertools.repeat(-1)
        self.fetch_error = ErrorCode.UNKNOWN_LEADER_EPOCH

    async def start(self, nursery: trio.Nursery) -> Target:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, self._serve, [listener])
        address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
        secured = Listener(address, SecurityProtocol.SASL_SSL)
        return Target({1: {"INTERNAL": secured, "OPEN": Listener(address, SecurityProtocol.PLAINTEXT)}})

    async def _serve(self, stream: trio.SocketStream) -> None:
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError):
            while (frame := await frames.read()) is not None:
                request = decode_request(frame)
                header, key = request.header, ApiKey(request.header.request_api_key)
                self.requests.append(request.body)
                response = self._respond(key, request.body)
                await frames.write(encode_response(key, header.request_api_version, header.correlation_id, response))

    def _respond(self, key: ApiKey, request):
        denial = ErrorCode.CLUSTER_AUTHORIZATION_FAILED if self.is_denied else ErrorCode.NONE
        response = response_class(key)()
        if key in _GUARDED:
            response.error_code = denial
        if key is ApiKey.API_VERSIONS:
            apis = release_apis("3.9.1").items()
            response.api_keys = [versions.ApiVersion(each, spec.min_version, spec.max_version) for each, spec in apis]
        elif key is ApiKey.METADATA:
            partition = metadata.MetadataResponsePartition(0, 0, 1, 0, [1], [1])
            response.controller_id = next(self.controller_ids)
            response.brokers = [
                metadata.MetadataResponseBroker(id_, "not-registered", 1, "rack-a") for id_ in self.known_brokers
            ]
            response.topics = [metadata.MetadataResponseTopic(0, "orders", TOPIC_ID, partitions=[partition])]
            for name in {each.name for each in request.topics or ()} - {"orders"}:
                error = (
                    ErrorCode.TOPIC_AUTHORIZATION_FAILED if name == "hidden" else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                )
                response.topics.append(metadata.MetadataResponseTopic(error, name))
        elif key is ApiKey.DESCRIBE_CLIENT_QUOTAS:
            response.entries = [quotas.EntryData([quotas.EntityData("user", None)], [quotas.ValueData(self.quota, 5)])]
        elif key is ApiKey.DESCRIBE_CONFIGS:
            entry = configs.DescribeConfigsResourceResult
            entries = [
                entry("ssl.key.password", None, config_source=4, is_sensitive=True),
                entry("sasl.oauthbearer.token.endpoint.url", "https://me:hunter2@idp/token", config_source=4),
            ]
            response.results = [
                configs.DescribeConfigsResult(
                    denial, None, each.resource_type, each.resource_name, entries if each.resource_name == "1" else []
                )
                for each in request.resources
            ]
        elif key is ApiKey.FETCH:
            partitions = [fetched.PartitionData(0, self.fetch_error)]
            response.responses = [fetched.FetchableTopicResponse("", TOPIC_ID, partitions)]
        elif key is ApiKey.LIST_OFFSETS:
            self.offset_errors -= 1
            error = ErrorCode.OFFSET_NOT_AVAILABLE if self.offset_errors >= 0 else ErrorCode.NONE
            partition = offsets.ListOffsetsPartitionResponse(0, error, offset=-1 if error else 42)
            response.topics = [offsets.ListOffsetsTopicResponse("orders", [partition])]
        elif key is ApiKey.CREATE_TOPICS:
            response.topics = [created.CreatableTopicResult("probe", num_partitions=4, replication_factor=3)]
        return response
