"""Defines `Case`, a request that is sent to both pykraft and Kafka, and the requests that prepare a cluster.

The cases themselves are in the `*_cases` modules, one for each area of the controller.
"""

from collections.abc import Callable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace

from pykraft.core.controller.releases import DEFAULT_RELEASE
from pykraft.core.image.model import ResourceType
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData
from tests.with_kafka.kafka.comparison import LEFT_OUT

BROKER_ID = 5
CONTROLLER_ID = 1
TOPICS = ("t1", "t2")
REGISTRATION, CREATION = "registration", "creation of topics"

Answers = Mapping[str, Message]
"""The responses that one cluster has given so far, by the name of the case."""


@dataclass(frozen=True)
class Case:
    """A request to which pykraft and Kafka's controller must give the same response.

    `request` may be a function that builds it from earlier responses. With `principal` it is sent in an Envelope, and
    with `through_broker` it goes to the broker, which forwards or handles it. `left_out` lists the response fields that
    may differ. With `until`, the request is repeated until the response meets that condition.
    """

    name: str
    request: Message | Callable[[Answers], Message]
    version: int
    principal: str | None = None
    token_authenticated: bool = False
    through_broker: bool = False
    left_out: AbstractSet[str] = LEFT_OUT
    until: Callable[[Message], bool] | None = None

    def made(self, answers: Answers) -> Message:
        """Return the request, building it from the earlier responses if `request` is a function."""
        return self.request if isinstance(self.request, Message) else self.request(answers)

    @property
    def is_of_the_process(self) -> bool:
        """Whether the request describes a node's own configs or loggers, which differ from process to process."""
        own_id = BROKER_ID if self.through_broker else CONTROLLER_ID
        return isinstance(self.request, DescribeConfigsRequestData) and any(
            resource.resource_type in (ResourceType.BROKER, ResourceType.BROKER_LOGGER)
            and resource.resource_name in (f"{own_id}", f"0{own_id}", f"+{own_id}")
            for resource in self.request.resources
        )


def setting_up(cluster_id: str) -> tuple[Case, ...]:
    """Return the requests that register and unfence a broker, and create two topics on it."""
    features = [
        Feature(name=feature.name, min_supported_version=feature.min_version, max_supported_version=feature.max_version)
        for feature in DEFAULT_RELEASE.features
    ]
    registration = BrokerRegistrationRequestData(
        broker_id=BROKER_ID,
        cluster_id=cluster_id,
        incarnation_id=bytes(15) + b"\x63",
        rack=None,
        features=features,
        listeners=[Listener(name="PLAINTEXT", host="127.0.0.1", port=9)],
        log_dirs=[bytes(15) + b"\x64"],
    )
    return (Case(REGISTRATION, registration, 4), Case("heartbeat", _heartbeat, 1), creation())


def _heartbeat(answers: Answers) -> Message:
    registration = answers[REGISTRATION]
    assert isinstance(registration, BrokerRegistrationResponseData)
    return BrokerHeartbeatRequestData(
        broker_id=BROKER_ID, broker_epoch=registration.broker_epoch, current_metadata_offset=1 << 40
    )


def creation() -> Case:
    """Return the request that creates TOPICS, which most cases use."""
    topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in TOPICS]
    return Case(CREATION, CreateTopicsRequestData(topics=topics, timeout_ms=30_000), 7)


THROUGH_BROKER = "through the broker: "
UNANSWERED_BY_BROKERS = frozenset({"legacy twice"})
"""The cases that are not sent through a broker, because Kafka's broker would not respond to them."""


def through_broker(group: Iterator[Case]) -> Iterator[Case]:
    """Yield a copy of each case, changed to go through the broker. Skip the cases in UNANSWERED_BY_BROKERS.

    If a case has a principal, the client logs in at the broker as that user.
    """
    for case in group:
        if case.name in UNANSWERED_BY_BROKERS:
            continue
        request = case.request if isinstance(case.request, Message) else _after_forwarded(case.request)
        yield replace(case, name=THROUGH_BROKER + case.name, request=request, through_broker=True)


def _after_forwarded(make: Callable[[Answers], Message]) -> Callable[[Answers], Message]:
    """Wrap `make`, which builds a request from earlier responses, for a case that is sent through the broker.

    If an earlier case was sent both directly and through the broker, `make` gets the broker's response.
    """

    def request(answers: Answers) -> Message:
        begin = len(THROUGH_BROKER)
        own = {name[begin:]: response for name, response in answers.items() if name.startswith(THROUGH_BROKER)}
        return make({**answers, **own})

    return request
