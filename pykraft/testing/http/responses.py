"""The responses of the control interface. A field's example goes into the OpenAPI document."""

from typing import Annotated, Any, NotRequired, TypedDict

from pykraft.testing.http.routes import about

Json = dict[str, Any]
Id = Annotated[str, about("a UUID in Kafka's spelling", "MkU3OEVBNTcwNTJENDM2Qg")]
Listener = Annotated[str, about("HOST:PORT of the controller listener", "127.0.0.1:9093")]
BrokerIds = Annotated[list[int], about("broker ids", [2, 3])]


class Error(TypedDict):
    """Why a request has failed."""

    error: Annotated[str, about("the reason", "'Fetsh' is not a known API: did you mean 'Fetch'?")]
    code: NotRequired[Annotated[str, about("Kafka's name of the error, such as `TOPIC_ALREADY_EXISTS`")]]
    instead: NotRequired[Annotated[Any, about("after a wait: the latest items, or the numbers of requests")]]


class Identity(TypedDict):
    """Identifies the cluster and its controller. In a quorum, this is the active controller."""

    node_id: Annotated[int, about("the controller's node id", 1)]
    cluster_id: Id
    listener: Listener
    voters: Annotated[str, about("the controllers of this process, as controller.quorum.voters", "1@127.0.0.1:9093")]


class Controller(TypedDict):
    """A controller of this process."""

    node_id: Annotated[int, about("the controller's node id", 1)]
    listener: Listener
    running: Annotated[bool, about("false after a kill, a stop or a crash", True)]
    active: Annotated[bool, about("whether it is the active controller", True)]
    epoch: Annotated[int, about("the latest leader epoch that it knows", 1)]


class Rule(TypedDict):
    """A fault rule, and how often it has fired."""

    rule: Annotated[int, about("the rule's number", 1)]
    description: Annotated[str, about("the rule in Python", "on('BrokerHeartbeat', broker=2, error='NOT_CONTROLLER')")]
    matched: Annotated[int, about("the number of matching messages", 1)]
    applied: Annotated[int, about("how often it has fired", 1)]
    done: Annotated[bool, about("whether it has fired as often as `times` says", True)]
    held: Annotated[int, about("the number of messages that it holds", 0)]
    failure: Annotated[str | None, about("why it could not be applied", None)]


class Mark(TypedDict):
    """A position in the history of requests and events, to pass as `since`."""

    mark: Annotated[str, about("the value for `since`; opaque, and safe in a URL", "4f1c-17")]


class Request(TypedDict):
    """A Kafka request with its response. One that cannot be decoded has `error` instead of the optional fields."""

    time: Annotated[str, about("the time of arrival", "2024-05-01T12:00:00.065Z")]
    direction: Annotated[str, about("`in` is received, `out` is sent", "in", words=("in", "out"))]
    peer: Annotated[str, about("HOST:PORT of the other side", "127.0.0.1:47342")]
    duration_ms: Annotated[float | None, about("the response time", 0.4)]
    records: Annotated[list[tuple[int, int]], about("first and last offset of the records that it wrote", [[9, 9]])]
    faults: Annotated[list[str], about("the rules that fired", [])]
    unanswered: Annotated[str | None, about("why there is no response", None)]
    node_id: NotRequired[Annotated[int | None, about("the node that received or sent it", 1)]]
    broker: NotRequired[Annotated[int | None, about("the broker that sent, forwarded or received it", 2)]]
    client_id: NotRequired[Annotated[str | None, about("the client id", "2")]]
    api: NotRequired[Annotated[str, about("Kafka's name of the API", "BrokerHeartbeat")]]
    version: NotRequired[Annotated[int, about("the version of the API", 1)]]
    request: NotRequired[Annotated[Json, about("with the field names of Kafka's schemas", {"brokerId": 2})]]
    response: NotRequired[Annotated[Json | None, about("with the field names of Kafka's schemas", {"errorCode": 41})]]
    errors: NotRequired[Annotated[list[str], about("the errors anywhere in the response", ["NOT_CONTROLLER"])]]
    error: NotRequired[Annotated[str, about("why it cannot be decoded")]]


class Event(TypedDict):
    """An event, as on stdout. Its other fields depend on its name."""

    event: Annotated[str, about("the name", "broker_unfenced")]
    broker_id: NotRequired[Annotated[int, about("the broker", 2)]]


class Broker(TypedDict):
    """A registered broker."""

    id: Annotated[int, about("the broker id", 2)]
    epoch: Annotated[int, about("the broker epoch", 9)]
    incarnationId: Id
    listeners: Annotated[
        Json, about("by name", {"PLAINTEXT": {"host": "localhost", "port": 9092, "securityProtocol": 0}})
    ]
    features: Annotated[dict[str, list[int]], about("the supported ranges", {"metadata.version": [1, 21]})]
    rack: Annotated[str | None, about("broker.rack", None)]
    fenced: Annotated[bool, about("whether the broker is fenced", False)]
    inControlledShutdown: Annotated[bool, about("whether the broker is shutting down", False)]
    isMigratingZkBroker: Annotated[bool, about("whether the broker is in ZooKeeper mode", False)]
    directories: list[Id]
    cordonedDirectories: Annotated[list[Id], about("the log directories that take no new replicas", [])]


class Partition(TypedDict):
    """A partition."""

    replicas: BrokerIds
    isr: BrokerIds
    leader: Annotated[int, about("-1 without a leader", 2)]
    leaderEpoch: int
    partitionEpoch: int
    leaderRecoveryState: int
    removingReplicas: Annotated[list[int], about("of a reassignment", [])]
    addingReplicas: Annotated[list[int], about("of a reassignment", [])]
    directories: list[Id]
    eligibleLeaderReplicas: Annotated[list[int], about("the ELR", [])]
    lastKnownElr: Annotated[list[int], about("the last known ELR", [])]


class Topic(TypedDict):
    """A topic."""

    name: Annotated[str, about("the topic's name", "orders")]
    id: Id
    partitions: Annotated[dict[str, Partition], about("by number")]
    configs: Annotated[dict[str, str], about("the configs that are set", {"min.insync.replicas": "2"})]


class Elected(TypedDict):
    """The result of an election."""

    leader: Annotated[int, about("the broker that leads the partition", 3)]


class BrokerProperties(TypedDict):
    """The configuration of a broker."""

    properties: Annotated[dict[str, str], about("by Kafka's keys", {"node.id": "2", "process.roles": "broker"})]
    text: Annotated[str, about("the same as a server.properties", "node.id=2\nprocess.roles=broker\n")]


class Migration(TypedDict):
    """The migration from ZooKeeper."""

    state: Annotated[str, about("the state of the driver", "DUAL_WRITE")]
