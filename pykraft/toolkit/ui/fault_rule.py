"""Suggests the fault rule that gives a later run's request the same outcome as a recorded request."""

import json
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, Final, NamedTuple

from pykraft.faults.options import description
from pykraft.faults.topics import WITH_PARTITIONS, WITH_TOPICS, named_partitions
from pykraft.gate import NoResponseError
from pykraft.journal.request import Request, is_at_broker
from pykraft.protocol.errors import ErrorCode, ProtocolError, error_name
from pykraft.protocol.message import Struct


class SuggestedRule(NamedTuple):
    """The arguments of `on`. `controller` is set if only a rule of that controller's own sees the request."""

    api: str
    options: Mapping[str, Any]
    controller: int | None

    @property
    def python(self) -> str:
        """The rule as a statement of a test whose controller or cluster is `c`."""
        handle = "c" if self.controller is None else f"c.controllers[{self.controller}]"
        return f"{handle}.{description('on', self.api, **self.options)}"

    @property
    def command(self) -> str | None:
        """The rule as a shell command without its --control, or None if `pykraft faults` cannot add it."""
        if self.controller is not None:
            return None
        words = (f"{name}={_toml(name, value)}" for name, value in self.options.items())
        return shlex.join(["pykraft", "faults", "add", "on", self.api, *words])


def _toml(name: str, value: object) -> str:
    is_plain = name in ("client_id", "topic", "error")  # The command knows that these options are texts.
    return str(value) if is_plain else json.dumps(value, ensure_ascii=False)


def suggested_rule(request: Request, topic_names: Mapping[bytes, str], *, has_brokers: bool) -> SuggestedRule | None:
    """Return the rule that fails a request as this one failed, or that holds it if it has not failed.

    `has_brokers` means that the controllers belong to a cluster without Java. The result is None for a request that
    cannot be decoded, and for one to another controller, whose rules apply where it arrives.
    """
    if not request.sent.is_incoming and request.sent.broker_id is None:
        return None
    try:
        options = {**_sender(request), **_fault(request, topic_names)}
    except ProtocolError:
        return None
    is_at_controller = request.sent.is_incoming and not is_at_broker(request)
    is_own = is_at_controller and (request.at_standby or (has_brokers and request.api not in _ONLY_AT_CONTROLLERS))
    return SuggestedRule(request.api, options, request.node_id if is_own else None)


_ONLY_AT_CONTROLLERS: Final = frozenset(
    {
        "BrokerRegistration",
        "BrokerHeartbeat",
        "AlterPartition",
        "AllocateProducerIds",
        "AssignReplicasToDirs",
        "Envelope",
    }
)
"""The APIs that a cluster's rule selects at its controller. For an API that brokers serve, it selects theirs."""
_ON_BEHALF_OF_CLIENTS: Final = frozenset({"Envelope", "AllocateProducerIds", "AlterPartition"})
"""The APIs whose sender is the broker that a client has chosen, or that leads a partition."""


def _sender(request: Request) -> dict[str, Any]:
    """Return the options that tell a request from the same API's requests of other nodes, clients and groups.

    A client's request gets no `broker`, since in the next run the client chooses another, or another is the leader.
    """
    found: dict[str, Any] = {}
    if request.sent.is_incoming and (request.broker is None or request.sent.broker_id is not None):
        found = {} if request.client_id is None else {"client_id": request.client_id}
    elif request.api not in _ON_BEHALF_OF_CLIENTS:
        found = {"broker": request.broker}
    ids = {name: getattr(request.message, name, None) for name in ("group_id", "transactional_id")}
    return found | {name: value for name, value in ids.items() if value}


def _fault(request: Request, topic_names: Mapping[bytes, str]) -> dict[str, Any]:
    """Return the action of the rule, with the topic and the partition that it is limited to."""
    if request.answer is None and request.unanswered and not request.unanswered.startswith("OneWayRequestError"):
        is_dropped = request.unanswered == str(NoResponseError(closes=False))
        return {**_only_subject(request, topic_names), "drop" if is_dropped else "close": True}
    results = [*_results(request.response, topic_names)]
    failed = [each for each in results if each.error != "NONE" and each.error in ErrorCode.__members__]
    if not failed:
        return {**_only_subject(request, topic_names), "hold": True}
    error, topic, partition = failed[0]
    key = request.header.request_api_key
    if topic is None or key not in WITH_TOPICS or not is_at_broker(request):
        return {"error": error}
    own = [each for each in results if each.topic == topic and each.partition is not None]
    is_whole_topic = len(own) > 1 and all(each.error == error for each in own)
    if partition is None or is_whole_topic or key not in WITH_PARTITIONS:
        return {"topic": topic, "error": error}
    return {"topic": topic, "partition": partition, "error": error}


def _only_subject(request: Request, topic_names: Mapping[bytes, str]) -> dict[str, Any]:
    """Return the options for the request's topic and partition, as far as it has only one."""
    named = named_partitions(request) if is_at_broker(request) else {}
    if len(named) != 1:
        return {}
    [(topic, partitions)] = named.items()
    if (name := topic if isinstance(topic, str) else topic_names.get(topic)) is None:
        return {}
    return {"topic": name, "partition": partitions[0]} if len(partitions) == 1 else {"topic": name}


class _Result(NamedTuple):
    error: str
    topic: str | None
    partition: int | None


def _results(value: object, topic_names: Mapping[bytes, str], topic: str | None = None) -> Iterator[_Result]:
    """Yield each error code of a response, also NONE, with the topic and the partition that it belongs to."""
    if isinstance(value, list):
        for each in value:
            yield from _results(each, topic_names, topic)
    elif isinstance(value, Struct):
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        topic = fields.get("name") or fields.get("topic") or topic_names.get(fields.get("topic_id", b"")) or topic
        partition = next((fields[name] for name in ("partition_index", "partition", "index") if name in fields), None)
        for name, inner in fields.items():
            if name in ("error_code", "partition_error_code"):
                yield _Result(error_name(inner), topic, partition)
            else:
                yield from _results(inner, topic_names, topic)
