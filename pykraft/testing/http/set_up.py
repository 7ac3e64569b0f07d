"""The routes that set up a test: topics, configs, leaders and brokers."""

from typing import Annotated, Final, Literal

from msgspec import Meta

from pykraft.testing.controllers.handle import Handle
from pykraft.testing.http import responses
from pykraft.testing.http.routes import Arguments, Int32, Routes, about

SET_UP: Final = Routes("Set-up")

TopicName = Annotated[str, about("the topic's name")]
BrokerId = Annotated[Int32, about("the broker id")]
Assignments = Annotated[list[list[Int32]] | None, about("the replicas of each new partition")]
ConfigValue = str | int | float | bool


class OneTopic(Arguments):
    name: TopicName


class NewTopic(OneTopic):
    partitions: Annotated[Int32 | None, about("default: num.partitions")] = None
    replication_factor: Annotated[
        Annotated[int, Meta(ge=0, le=2**15 - 1)] | None, about("default: default.replication.factor")
    ] = None
    configs: Annotated[dict[str, ConfigValue] | None, about("topic configs")] = None
    assignments: Assignments = None


class MorePartitions(Arguments):
    topic: TopicName
    count: Annotated[Int32, about("the new total")]
    assignments: Assignments = None


class Configs(Arguments):
    configs: Annotated[dict[str, ConfigValue | None], about("the new values; null deletes a config")]
    topic: Annotated[str | None, about("the topic's name")] = None
    broker: Annotated[Int32 | Literal["default"] | None, about("the broker id, or the default of all brokers")] = None


class OnePartition(Arguments):
    topic: TopicName
    partition: Annotated[Int32, about("the partition's number")]


class Reassignment(OnePartition):
    replicas: Annotated[list[Int32] | None, about("the target replicas; null cancels the reassignment")]


class Election(OnePartition):
    unclean: Annotated[bool, about("elect a replica outside the ISR if there is no other")] = False


class NewBroker(Arguments):
    node_id: BrokerId
    mode: Annotated[Literal["kraft", "zk", "zookeeper"], about("ZooKeeper mode is for a migration")] = "kraft"


class OneBroker(Arguments):
    broker: BrokerId


class Fencing(OneBroker):
    hold: Annotated[bool, about("keep the broker fenced until `/unfence`, not only until its next heartbeat")] = False


@SET_UP.add(
    "POST /topics",
    example={"name": "orders", "partitions": 3, "replication_factor": 2, "configs": {"retention.ms": 60000}},
)
def create_topic(handle: Handle, arguments: NewTopic) -> None:
    """Create a topic."""
    handle.create_topic(
        arguments.name,
        arguments.partitions,
        arguments.replication_factor,
        configs=arguments.configs,
        assignments=arguments.assignments,
    )


@SET_UP.add("POST /create_partitions", example={"topic": "orders", "count": 4})
def create_partitions(handle: Handle, arguments: MorePartitions) -> None:
    """Add partitions to a topic."""
    handle.create_partitions(arguments.topic, arguments.count, assignments=arguments.assignments)


@SET_UP.add("POST /alter_configs", example={"topic": "orders", "configs": {"min.insync.replicas": 2}})
def alter_configs(handle: Handle, arguments: Configs) -> None:
    """Change configs of a `topic` or a `broker`."""
    handle.alter_configs(arguments.configs, topic=arguments.topic, broker=arguments.broker)


@SET_UP.add("POST /reassign", example={"topic": "orders", "partition": 0, "replicas": [3, 2]})
def reassign(handle: Handle, arguments: Reassignment) -> None:
    """Start or cancel the reassignment of a partition."""
    handle.reassign(arguments.topic, arguments.partition, arguments.replicas)


@SET_UP.add("POST /elect_leader", example={"topic": "orders", "partition": 0})
def elect_leader(handle: Handle, arguments: Election) -> responses.Elected:
    """Elect the preferred leader of a partition, or an `unclean` one."""
    return {"leader": handle.elect_leader(arguments.topic, arguments.partition, unclean=arguments.unclean)}


@SET_UP.add("DELETE /topics/{name}", example={"name": "orders"})
def delete_topic(handle: Handle, arguments: OneTopic) -> None:
    """Delete a topic."""
    handle.delete_topic(arguments.name)


@SET_UP.add("POST /broker_properties", example={"node_id": 7})
def broker_properties(handle: Handle, arguments: NewBroker) -> responses.BrokerProperties:
    """Return the configuration of a broker, with all voters, a free port and a formatted log directory.

    The directory is on pykraft's machine, and is removed when pykraft stops. Edit the result to change a setting.
    """
    # No overrides: `log.dirs` and config providers would let a client write and read any of this machine's files.
    properties = handle.broker_properties(arguments.node_id, mode=arguments.mode)
    return {"properties": dict(properties), "text": str(properties)}


@SET_UP.add("POST /fence", example={"broker": 2, "hold": True})
def fence(handle: Handle, arguments: Fencing) -> None:
    """Fence a `broker`; with `hold`, keep it fenced until `/unfence`."""
    handle.fence(arguments.broker, hold=arguments.hold)


@SET_UP.add("POST /unfence", example={"broker": 2})
def unfence(handle: Handle, arguments: OneBroker) -> None:
    """End the `hold` of an earlier `/fence`, so that the next heartbeat of the `broker` unfences it."""
    handle.unfence(arguments.broker)


@SET_UP.add("POST /reset")
def reset(handle: Handle, arguments: Arguments) -> None:
    """Prepare for the next test: remove rules, holds, network partitions, requests and events, and start stopped
    controllers. The metadata stays."""
    handle.reset()
