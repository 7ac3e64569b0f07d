"""Admin APIs that the broker forwards to the controller, responding once the change has reached the brokers."""

from typing import Any, Final

from msgspec.structs import replace

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.registry import handles
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.server import registry as controller_registry
from pykraft.server.services import RequestError

_TOPIC_RESULTS: Final = {
    ApiKey.CREATE_TOPICS: "topics",
    ApiKey.DELETE_TOPICS: "responses",
    ApiKey.CREATE_PARTITIONS: "results",
}


@handles(
    ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
    ApiKey.CREATE_ACLS,
    ApiKey.DELETE_ACLS,
    ApiKey.ELECT_LEADERS,
    ApiKey.UNREGISTER_BROKER,
    ApiKey.UPDATE_FEATURES,
)
async def handle(context: ClientContext, request: Message) -> Any:
    return await _forward(context)


@handles(*_TOPIC_RESULTS, injects=True)
async def handle_topics(context: ClientContext, request: Any) -> Any:
    """Forward a request about topics to the controller. A topic with an injected error gets that error instead."""
    injected = context.injected
    if injected is None:
        return await _forward(context)
    if injected.topic is None:
        raise injected.as_error()
    topic_id = context.services.replicas.topic_ids.get(injected.topic, b"")

    def is_hit(entry: Any) -> bool:
        return injected.topic == getattr(entry, "name", entry) or topic_id == getattr(entry, "topic_id", None)

    def only(hit: bool) -> Any:
        lists = (name for name in ("topics", "topic_names") if hasattr(request, name))
        return replace(request, **{name: [e for e in getattr(request, name) if is_hit(e) == hit] for name in lists})

    response, results = await _forward(context, only(False)), _TOPIC_RESULTS[context.api_key]
    error = RequestError(injected.code, injected.as_error().message)
    rejected = controller_registry.handler(context.api_key).place_error(context, only(True), error)
    getattr(response, results).extend(getattr(rejected, results))
    return response


async def _forward(context: ClientContext, request: Message | None = None) -> Any:
    response = await context.forward(request)
    await context.part(MetadataBarrier).wait()
    return response
