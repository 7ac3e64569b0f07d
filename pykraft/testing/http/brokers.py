"""The HTTP routes of `pykraft cluster` that control brokers, clean their logs and inject named faults."""

from http import HTTPStatus
from typing import Annotated, Any, Final, TypedDict

import msgspec

from pykraft.broker.broker import SimulatedBroker
from pykraft.chaos.faults import FAULTS, Fault, summary
from pykraft.server.http import HttpError
from pykraft.testing.clusters.client_calls import brokers_of
from pykraft.testing.clusters.cluster_handle import Cluster
from pykraft.testing.http import responses
from pykraft.testing.http.routes import Arguments, Int32, Routes, Seconds, about, not_found
lazy from pykraft.testing.clusters.chaos.injector import InjectedFault

BROKERS: Final = Routes("Brokers of pykraft cluster")
WAIT_S: Final = 30.0


class BrokerProcess(TypedDict):
    """A broker of this process, and the faults that it has."""

    id: Annotated[int, about("the broker id", 1)]
    address: Annotated[str, about("the HOST:PORT that it gives to clients", "127.0.0.1:9092")]
    running: Annotated[bool, about("false after a kill or a shutdown", True)]
    cut_off: Annotated[bool, about("whether it is cut off from the controller", False)]
    replication_paused: Annotated[bool, about("whether it has stopped fetching from leaders", False)]


class ClusterDescription(TypedDict):
    """The cluster's bootstrap servers, id and brokers."""

    bootstrap_servers: Annotated[str, about("the value of bootstrap.servers", "127.0.0.1:9092,127.0.0.1:9093")]
    cluster_id: responses.Id
    brokers: Annotated[list[BrokerProcess], about("the brokers of this process")]


class OneBroker(Arguments):
    broker: Annotated[Int32, about("the broker id")]


class ShutDown(OneBroker):
    wait_s: Annotated[Seconds, about("wait this long for the end of the shutdown")] = WAIT_S


class Start(OneBroker):
    wait_s: Annotated[Seconds, about("wait this long until it is unfenced; with 0, do not wait")] = WAIT_S


@BROKERS.add("GET /cluster")
def describe_cluster(cluster: Cluster, arguments: Arguments) -> ClusterDescription:
    """Return `bootstrap_servers`, and the faults of each broker."""
    brokers = [_state(each) for each in cluster.brokers.values()]
    return {"bootstrap_servers": cluster.bootstrap_servers, "cluster_id": cluster.cluster_id, "brokers": brokers}


@BROKERS.add("POST /brokers/{broker}/kill", example={"broker": 1})
def kill_broker(cluster: Cluster, arguments: OneBroker) -> BrokerProcess:
    """Stop a broker as SIGKILL would. The controller fences it when its session expires."""
    broker = _numbered(cluster, arguments)
    broker.kill()
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/shut_down", example={"broker": 1})
def shut_down_broker(cluster: Cluster, arguments: ShutDown) -> BrokerProcess:
    """Stop a broker as SIGTERM would, after its leaders have moved to other brokers."""
    broker = _numbered(cluster, arguments)
    broker.shut_down(arguments.wait_s)
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/start", example={"broker": 1})
def start_broker(cluster: Cluster, arguments: Start) -> BrokerProcess:
    """Start a stopped broker again, with its port and its records."""
    broker = _numbered(cluster, arguments)
    broker.start()
    if arguments.wait_s:
        broker.wait_unfenced(arguments.wait_s)
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/pause_replication", example={"broker": 2})
def pause_replication(cluster: Cluster, arguments: OneBroker) -> BrokerProcess:
    """Stop a broker from fetching from partition leaders, so that its follower replicas fall behind."""
    broker = _numbered(cluster, arguments)
    broker.pause_replication()
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/resume_replication", example={"broker": 2})
def resume_replication(cluster: Cluster, arguments: OneBroker) -> BrokerProcess:
    """Let a broker fetch from leaders again."""
    broker = _numbered(cluster, arguments)
    broker.resume_replication()
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/cut_off", example={"broker": 3})
def cut_off_broker(cluster: Cluster, arguments: OneBroker) -> BrokerProcess:
    """Cut a broker off from the controller. Clients and other brokers still reach it."""
    broker = _numbered(cluster, arguments)
    broker.cut_off()
    return _state(broker)


@BROKERS.add("POST /brokers/{broker}/reconnect", example={"broker": 3})
def reconnect_broker(cluster: Cluster, arguments: OneBroker) -> BrokerProcess:
    """Let a broker reach the controller again."""
    broker = _numbered(cluster, arguments)
    broker.reconnect()
    return _state(broker)


class Cleaning(Arguments):
    topic: Annotated[str, about("the topic")]
    after_ms: Annotated[int, msgspec.Meta(ge=0), about("act as if this much time had passed")] = 0


class Cleaned(TypedDict):
    """The result of compaction or retention."""

    removed: Annotated[int, about("the number of records that the topic has lost", 12)]


@BROKERS.add("POST /compact", example={"topic": "prices"})
def compact(cluster: Cluster, arguments: Cleaning) -> Cleaned:
    """Compact a topic now."""
    return {"removed": cluster.compact(arguments.topic, after_ms=arguments.after_ms)}


@BROKERS.add("POST /apply_retention", example={"topic": "orders", "after_ms": 86_400_000})
def apply_retention(cluster: Cluster, arguments: Cleaning) -> Cleaned:
    """Delete a topic's records that are past its retention."""
    return {"removed": cluster.apply_retention(arguments.topic, after_ms=arguments.after_ms)}


class FaultState(TypedDict):
    """An injected fault and its outcome."""

    fault: Annotated[int, about("its number", 1)]
    name: Annotated[str, about("its name", "freeze")]
    description: Annotated[str, about("what happens", "broker 2 freezes")]
    brokers: Annotated[list[int], about("the brokers that it hit", [2])]
    began_ms: Annotated[int, about("its beginning, in ms since 1970", 1_700_000_000_000)]
    ended_ms: Annotated[int | None, about("its end; null while it lasts", None)]
    note: Annotated[str | None, about("why it was skipped, or what went otherwise than asked", None)]


class OneFault(Arguments):
    fault: Annotated[Int32, about("the fault's number")]


_EXAMPLES: Final[dict[str, object]] = {
    "broker": 2,
    "topic": "orders",
    "replicas": [3, 1, 2],
    "count": 4,
    "partitions": {"orders": [0]},
}
"""Example values for the required options of faults, for the OpenAPI document."""


def _add_fault(kind: type[Fault]) -> None:
    def inject(cluster: Cluster, arguments: Fault) -> FaultState:
        return _fault_state(cluster.inject(arguments.name, **arguments.options))

    example = {each.name: _EXAMPLES[each.name] for each in msgspec.structs.fields(kind) if each.required}
    options: dict[str, Any] = {"arguments": kind, "name": f"inject_{kind.name}", "description": summary(kind)}
    BROKERS.add(f"POST /inject/{kind.name}", example=example, **options)(inject)


for _kind in FAULTS.values():
    _add_fault(_kind)


@BROKERS.add("GET /faults")
def list_faults(cluster: Cluster, arguments: Arguments) -> list[FaultState]:
    """List the faults injected so far, oldest first."""
    return [_fault_state(each) for each in cluster.faults]


@BROKERS.add("DELETE /faults/{fault}", example={"fault": 1})
def end_fault(cluster: Cluster, arguments: OneFault) -> FaultState:
    """End the injected fault with this number."""
    for fault in cluster.faults:
        if fault.number == arguments.fault:
            fault.end()
            return _fault_state(fault)
    raise HttpError(HTTPStatus.NOT_FOUND, f"there is no fault {arguments.fault}")


@BROKERS.add("DELETE /faults")
def end_faults(cluster: Cluster, arguments: Arguments) -> None:
    """End all injected faults."""
    cluster.end_faults()


def _fault_state(fault: InjectedFault) -> FaultState:
    return {
        "fault": fault.number,
        "name": fault.name,
        "description": fault.description,
        "brokers": list(fault.brokers),
        "began_ms": fault.began_ms,
        "ended_ms": fault.ended_ms,
        "note": fault.skipped or fault.note,
    }


def _numbered(cluster: Cluster, arguments: OneBroker) -> SimulatedBroker:
    brokers = brokers_of(cluster)
    with not_found():
        return brokers[arguments.broker]


def _state(broker: SimulatedBroker) -> BrokerProcess:
    return {
        "id": broker.broker_id,
        "address": broker.address,
        "running": broker.running,
        "cut_off": broker.is_cut_off,
        "replication_paused": broker.is_replication_paused,
    }
