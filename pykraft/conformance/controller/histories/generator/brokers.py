"""Generates the requests of a broker's life: registrations, heartbeats, shutdowns, restarts and log directories."""

from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.controller.brokers import UNUSED_PORT
from pykraft.conformance.controller.histories.generator.history import UNKNOWN_PARTITION, History, Partition
from pykraft.conformance.controller.target import LOG_DIRS_SINCE_VERSION
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import DIRECTORY_LOST, BrokerRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_request as assignment
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.uuids import Uuid, random_uuid

PREVIOUS_EPOCH_SINCE_VERSION: Final = 3
OFFLINE_DIRS_SINCE_VERSION: Final = 1
HEARTBEATS_MAX: Final = 4
"""The most heartbeats with which a broker asks for the same change of its state."""
UNKNOWN_LEVEL: Final = 30_000
"""A metadata.version that no controller has."""
DIRECTORY_COUNTS: Final = (1, 1, 1, 2, 3)
"""How many log directories each of a history's brokers has."""
REGISTRATION_VARIANTS: Final = 4
"""The number of requests among which `any_registration` takes turns."""
PRODUCER_ID_EPOCH_ERRORS: Final = (0, 0, -1)
"""The amounts by which the broker epoch of AllocateProducerIds is wrong, in turn."""
_FORGETFUL_LEVELS: Final = range(MetadataVersion.IBP_3_6_IV0, MetadataVersion.IBP_3_9_IV0)
"""The highest metadata.version of Kafka 3.6 to 3.8, which forget a fenced incarnation even if they reject the next one.

Their leader would resign if the old incarnation went on, so a valid registration follows the rejected one.
"""


async def register(history: History, broker_id: int, *, is_clean: bool = False, **fields: Any) -> Any:
    """Register a new incarnation of a broker, and return the response. `fields` override fields of the request."""
    rng, before = history.rng, history.image.brokers.get(broker_id)
    has_directories = history.image.metadata_version.is_directory_assignment_supported
    version = history.version(ApiKey.BROKER_REGISTRATION, PREVIOUS_EPOCH_SINCE_VERSION if has_directories else 0)
    listeners = [Listener("PLAINTEXT", "127.0.0.1", UNUSED_PORT, 0), Listener("OTHER", "localhost", UNUSED_PORT, 1)]
    request = BrokerRegistrationRequestData(
        broker_id=broker_id,
        cluster_id=history.cluster_id,
        incarnation_id=random_uuid(rng),
        listeners=listeners[: rng.randint(1, 2)],
        features=list(history.features),
        rack=rng.choice([None, "a", "b"]),
    )
    if version >= LOG_DIRS_SINCE_VERSION:
        count = DIRECTORY_COUNTS[history.own.broker_ids.index(broker_id)]
        request.log_dirs = [history.own.directory(broker_id, number) for number in history.shuffled(range(count))]
    if version >= PREVIOUS_EPOCH_SINCE_VERSION and before is not None:
        request.previous_broker_epoch = before.epoch if is_clean else rng.choice([-1, before.epoch - 1])
    response = await history.send(replace(request, **fields), version)
    after = history.image.brokers.get(broker_id)
    if after is not None and after.incarnation_id == request.incarnation_id:
        history.shutting_down.discard(broker_id)
    return response


async def heartbeat(history: History, broker_id: int, **fields: Any) -> Any:
    """Send the heartbeat of a broker that has read the whole log. Like a real broker, it never ends a shutdown."""
    broker = history.image.brokers.get(broker_id)
    if broker is None:
        return None
    usual = BrokerHeartbeatRequestData(
        broker_id, broker.epoch, history.image.offset, want_shut_down=broker_id in history.shutting_down
    )
    request = replace(usual, **fields)
    if request.want_shut_down and request.broker_epoch == broker.epoch:
        history.shutting_down.add(broker_id)
    oldest = OFFLINE_DIRS_SINCE_VERSION if request.offline_log_dirs else 0
    version = history.version(request.API_KEY, oldest)
    return await history.send(request, version) if version >= oldest else None


async def fence(history: History, broker_id: int) -> None:
    """Let a broker ask to be fenced, which stands in for a crash without the wait for its session."""
    await heartbeat(history, broker_id, want_fence=True)


async def unfence(history: History, broker_id: int) -> None:
    """Send heartbeats until the broker is unfenced or told to shut down, but at most HEARTBEATS_MAX."""
    for _ in range(HEARTBEATS_MAX):
        response = await heartbeat(history, broker_id)
        if response is None or not response.is_fenced or response.should_shut_down:
            return


async def report_offsets(history: History, offset: int) -> None:
    """Let every active broker report that it has read the log up to `offset`."""
    for broker_id in history.active_ids():
        await heartbeat(history, broker_id, current_metadata_offset=offset)


async def shut_down(history: History, broker_id: int) -> None:
    """Take a broker through a controlled shutdown."""
    for _ in range(HEARTBEATS_MAX):
        response = await heartbeat(history, broker_id, want_shut_down=True)
        if response is None or response.should_shut_down:
            return
        await report_offsets(history, history.image.offset)


async def restart(history: History, broker_id: int, *, is_clean: bool, **fields: Any) -> None:
    """Register a new incarnation of a stopped broker. From 4.0 on, Kafka makes it wait for the old session's end."""
    response = await register(history, broker_id, is_clean=is_clean, **fields)
    is_duplicate = response is not None and response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
    if not is_duplicate or not any(each.id == broker_id and each.fenced for each in history.brokers()):
        return
    if await history.receiver.outwait_session(broker_id):
        await register(history, broker_id, is_clean=is_clean, **fields)


async def revive(history: History, broker_id: int) -> None:
    """Make a broker active, whatever its state is."""
    if broker_id not in history.image.brokers:
        await register(history, broker_id)
    elif broker_id in history.shutting_down:
        await shut_down(history, broker_id)
        await restart(history, broker_id, is_clean=True)
    if broker_id not in history.active_ids():
        await unfence(history, broker_id)


async def revive_all(history: History) -> None:
    """Make all the history's brokers active, in random order."""
    for broker_id in history.shuffled(history.own.broker_ids):
        await revive(history, broker_id)


async def unregister(history: History, broker_id: int) -> None:
    """Send UnregisterBroker, whether or not the broker is registered."""
    await history.send(UnregisterBrokerRequestData(broker_id))


async def register_again(history: History, broker_id: int) -> None:
    """Register the current incarnation of a broker once more, and send its next heartbeat."""
    if (broker := history.image.brokers.get(broker_id)) is None:
        return
    if broker_id in history.shutting_down and not history.image.metadata_version.is_directory_assignment_supported:
        return  # Before 3.7, Kafka would fence the broker for good, without moving its replicas out of any ISR.
    directories: dict[str, Any] = {"log_dirs": list(broker.directories)} if broker.directories else {}
    await register(history, broker_id, incarnation_id=broker.incarnation_id, **directories)
    await (fence if broker.fenced else unfence)(history, broker_id)


async def assign(history: History, broker_id: int, directories: list[tuple[Partition, Uuid]]) -> None:
    """Report the directory of a broker's replica in each of these partitions."""
    image, broker = history.image, history.image.brokers.get(broker_id)
    if broker is None or not image.metadata_version.is_directory_assignment_supported:
        return
    grouped: dict[Uuid, dict[Uuid, list[assignment.PartitionData]]] = {}
    for (topic, number, state), directory in directories:
        is_offline = not broker.has_online_directory(directory)
        # Kafka 4.1 forgets the eligible leaders of a partition whose replica is assigned, and pykraft keeps them.
        concerns_elr = state.elr or not state.isr or (is_offline and image.is_elr_enabled)
        if not concerns_elr and not (is_offline and state.is_reassigning):
            grouped.setdefault(directory, {}).setdefault(topic.id, []).append(assignment.PartitionData(number))
    entries = []
    for directory, by_topic in grouped.items():
        topics = [assignment.TopicData(topic_id, partitions) for topic_id, partitions in by_topic.items()]
        entries.append(assignment.DirectoryData(directory, topics))
    if entries:
        if history.chance(0.3):  # An unknown topic and partition must not spoil the entries after them.
            entries[0].topics[0].partitions.insert(0, assignment.PartitionData(UNKNOWN_PARTITION))
            entries[0].topics.insert(0, assignment.TopicData(history.deleted_topic_id, [assignment.PartitionData(0)]))
        await history.send(assignment.AssignReplicasToDirsRequestData(broker_id, broker.epoch, entries))


# -- random steps ------------------------------------------------------------------------------------------------


async def any_heartbeat(history: History) -> None:
    """Send a heartbeat that asks to serve, to be fenced or to shut down, or has an old offset or a wrong epoch."""
    for broker in history.some(history.brokers(), 1):
        variants: list[dict[str, Any]] = [
            {},
            {"want_fence": True},
            {"want_fence": True},
            {"want_shut_down": True},
            {"want_shut_down": True, "want_fence": True},
            {"current_metadata_offset": offset_before_registration(broker)},
            {"broker_epoch": broker.epoch - 1, "want_fence": not broker.fenced},
            {"broker_epoch": broker.epoch + 1, "want_shut_down": True},
        ]
        await heartbeat(history, broker.id, **history.deal("heartbeat", variants))


def offset_before_registration(broker: BrokerRegistration) -> int:
    """Return an offset at which a broker has not caught up. Kafka's epoch is the offset of the first registration."""
    return min(broker.epoch, broker.registration_offset) - 1


async def any_revival(history: History) -> None:
    """Make one or two inactive brokers active, so that a history does not run out of brokers."""
    active = history.active_ids()
    for broker_id in history.some([each for each in history.own.broker_ids if each not in active], 2):
        await revive(history, broker_id)


async def any_restart(history: History) -> None:
    """Stop a broker cleanly or uncleanly, register its next incarnation, and usually unfence that."""
    broker_id, is_clean = history.rng.choice(history.own.broker_ids), history.deal("clean", [True, False])
    await (shut_down if is_clean else fence)(history, broker_id)
    await restart(history, broker_id, is_clean=is_clean)
    if history.chance(0.7):
        await unfence(history, broker_id)


async def any_repeated_registration(history: History) -> None:
    """Let a random broker repeat the registration of its current incarnation."""
    await register_again(history, history.rng.choice(history.own.broker_ids))


async def any_registration(history: History) -> None:
    """Register a new incarnation whether or not the broker has stopped, most often with an invalid request."""
    stopped = [each.id for each in history.brokers() if each.fenced]
    broker_id = history.rng.choice([*history.own.broker_ids, *stopped * 4])
    others = [each for each in history.features if each.name != FEATURE_NAME]
    taken = [each.directories[0] for each in history.brokers() if each.id != broker_id and each.directories]
    variants: list[dict[str, Any]] = [
        {},
        {"cluster_id": history.cluster_id[::-1]},
        {"features": [*others, Feature(FEATURE_NAME, UNKNOWN_LEVEL, UNKNOWN_LEVEL)]},
        {"log_dirs": [history.own.directory(broker_id, 0), *taken[:1]]} if taken else {},
    ]
    assert len(variants) == REGISTRATION_VARIANTS
    mistake = history.deal("registration", variants)
    await register(history, broker_id, **mistake)
    newest = max(each.max_supported_version for each in history.features if each.name == FEATURE_NAME)
    if mistake and broker_id in stopped and newest in _FORGETFUL_LEVELS:
        await register(history, broker_id)


async def any_unregistration(history: History) -> None:
    """Unregister one of the brokers that get no configs, in whatever state it is."""
    removable = [each for each in history.own.broker_ids if each not in history.own.configured_broker_ids]
    await unregister(history, history.rng.choice(removable))


async def any_assignment(history: History) -> None:
    """Let a broker report directories for a few partitions. It may lack the replica or the directory."""
    for broker in history.some(history.brokers(), 1):
        choices = [*broker.directories * 3, history.own.directory(broker.id, 1), DIRECTORY_LOST]
        chosen = history.some(history.partitions(), 4)
        await assign(history, broker.id, [(each, history.rng.choice(choices)) for each in chosen])


async def any_directory_failure(history: History) -> None:
    """Let some, but never all, of a broker's log directories fail."""
    able = [each for each in history.brokers() if len(each.directories) > 1 and each.id not in history.shutting_down]
    for broker in history.some(able, 1):
        failed = history.some(sorted(broker.directories), len(broker.directories) - 1)
        await heartbeat(history, broker.id, want_fence=broker.fenced, offline_log_dirs=failed)


async def any_producer_ids(history: History) -> None:
    """Let a broker ask for a block of producer ids, sometimes with an outdated broker epoch."""
    for broker in history.some(history.brokers(), 1):
        epoch = broker.epoch + history.deal("producer ids", PRODUCER_ID_EPOCH_ERRORS)
        await history.send(AllocateProducerIdsRequestData(broker.id, epoch))
