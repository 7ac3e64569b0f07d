"""Decides from a starting broker's requests whether it is stuck, at which step, and why.

A request is *refused* if it gets an error or a closed connection, or if it repeats a request that has succeeded. A
fault that a case has injected is no refusal. The broker is stuck once the same refusal has gone on for some time. A
silent broker is never stuck, because it may be working; its caller has a limit for that.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import msgspec

from pykraft.conformance.broker.start_steps import WORDING, Step
from pykraft.core.controller.registration import SECURITY_PROTOCOLS
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.core.raft.responses import fetches_metadata_partition
from pykraft.journal.request import Request, outcome
from pykraft.journal.text import as_json
from pykraft.protocol.errors import ProtocolError
from pykraft.toolkit.ui.elements import shortened

REPEATS_MIN: Final = 3
PATIENCE: Final = 3
"""The multiple of the response timeout that a broker gets where its own slow work could explain what it does."""
QUOTED_MAX: Final = 800
"""The most characters of a quoted request or response."""
_UNREADABLE: Final = "a frame"
_STEPS: Final = {
    "BrokerRegistration": Step.REGISTER,
    "Fetch": Step.FETCH,
    "FetchSnapshot": Step.SNAPSHOT,
    "BrokerHeartbeat": Step.CATCH_UP,
    "UpdateMetadata": Step.MIGRATE,
    "LeaderAndIsr": Step.MIGRATE,
}
_OF_THE_CONTROLLER: Final = {"NOT_CONTROLLER", "REQUEST_TIMED_OUT"}
"""The errors of a controller that is starting or busy."""
_DUPLICATE: Final = "DUPLICATE_BROKER_REGISTRATION"
_REMEDIES: Final = {
    "INCONSISTENT_CLUSTER_ID": "ClusterId must be the cluster.id of meta.properties",
    _DUPLICATE: "IncarnationId must stay the same until the process ends",
    "STALE_BROKER_EPOCH": "BrokerId and BrokerEpoch must be those of the accepted registration",
    "FENCED_LEADER_EPOCH": "CurrentLeaderEpoch must be the epoch in the CurrentLeader of the response",
    "UNKNOWN_LEADER_EPOCH": "CurrentLeaderEpoch must be the epoch in the CurrentLeader of the response",
    "UNKNOWN_TOPIC_OR_PARTITION": "the request must name partition 0 of __cluster_metadata",
    "SNAPSHOT_NOT_FOUND": "SnapshotId must be the one in the latest Fetch response",
    "POSITION_OUT_OF_RANGE": "Position must be the number of bytes received, and below the snapshot's Size",
}


class Diagnosis(NamedTuple):
    """Why a broker has not got past a step. `request` is the last one that concerns the step, if there is one."""

    step: Step
    observation: str
    request: Request | None = None
    may_be_slow: bool = False
    """Whether the broker could also be correct, and need more time than it has got."""

    @property
    def cause(self) -> str:
        return f"the broker {WORDING[self.step].failure}: {self.observation}"

    @property
    def evidence(self) -> str:
        """Lines that quote the request and its response, and say what Kafka's broker does at this step."""
        lines = [*(_quoted(self.request) if self.request else ()), f"Kafka's broker {WORDING[self.step].kafka}"]
        if self.may_be_slow:
            lines.append(f"If the broker is only slow, raise --timeout: it has {PATIENCE} times as long for this step.")
        return "\n".join(lines)


class _Refusal(NamedTuple):
    step: Step
    observation: str
    is_error: bool = False
    may_be_slow: bool = False
    """Whether a correct broker gets this response, too, until it has done some work."""
    extra_s: float = 0.0


@dataclass
class _Series:
    first: Request
    last: Request
    count: int = 0


class StartWatch:
    """Follows the completed requests of one incarnation, in both directions.

    `features` are the cluster's finalized levels, and `session_s` is the controller's broker.session.timeout.ms.
    `standing` has the descriptions of the fault rules that are a part of the set-up, and inject no fault.
    """

    def __init__(self, node_id: int, features: Mapping[str, int], session_s: float, standing: Collection[str]) -> None:
        self._node_id, self._features, self._session_s, self._standing = node_id, features, session_s, standing
        self._last: dict[str, Request] = {}
        self._series: dict[str, dict[_Refusal, _Series]] = {}
        """For each API, the refusals since its last request that made progress."""
        self._positions: dict[str, int] = {}
        self._done: set[Step] = set()
        self._other_id: Diagnosis | None = None

    @property
    def has_requests(self) -> bool:
        return bool(self._last)

    @property
    def repeats_snapshots(self) -> bool:
        """Whether one Fetch after the other gets a SnapshotId, so that the broker reads no records of the log."""
        fetches = self._series.get("Fetch", {})
        return sum(series.count for refusal, series in fetches.items() if refusal.step is Step.SNAPSHOT) > 1

    def add(self, request: Request) -> None:
        """Take note of a request that has a response, or will never get one."""
        api = request.api if request.is_readable else _UNREADABLE
        self._last[api] = request
        refusal = self._refusal(api, request)
        if refusal is None or any(fault not in self._standing for fault in request.faults):
            self._series.pop(api, None)
        else:
            series = self._series.setdefault(api, {}).setdefault(refusal, _Series(request, request))
            series.last, series.count = request, series.count + 1

    def last_rejection(self) -> str | None:
        """Describe the newest error that no later request of its API has overcome."""
        found = [(series.last.number, refusal.observation) for refusal, series in self._refusals() if refusal.is_error]
        return max(found)[1] if found else None

    def stuck(self, timeout_s: float, *, may_be_slow: bool) -> Diagnosis | None:
        """Return a diagnosis if a refusal has been repeated for long enough.

        With `may_be_slow`, only those refusals count that no amount of the broker's work would end.
        """
        if self._other_id is not None:
            return self._other_id
        for refusal, series in self._refusals():
            seconds = timeout_s * (PATIENCE if refusal.may_be_slow else 1) + refusal.extra_s
            has_lasted = series.count >= REPEATS_MIN and series.last.time_ms - series.first.time_ms >= seconds * 1000
            if has_lasted and not (may_be_slow and refusal.may_be_slow):
                diagnosis = self.diagnosis(since_ms=(series.first.time_ms + series.last.time_ms) // 2)
                return diagnosis._replace(may_be_slow=refusal.may_be_slow)
        return None

    def diagnosis(self, goal: Step = Step.UNFENCE, since_ms: int = 0) -> Diagnosis:
        """Explain why the broker has not reached `goal`, by the refusals from `since_ms` on, or else by its silence."""
        step = goal if goal > Step.UNFENCE else self._next_step()
        found = [
            (refusal.step, not refusal.is_error, -series.last.number, refusal.observation, series.last)
            for refusal, series in self._refusals()
            if series.last.time_ms >= since_ms and (refusal.is_error or (series.count > 1 and refusal.step <= step))
        ]
        if found:
            step, _, _, observation, request = min(found, key=lambda each: each[:3])
            return Diagnosis(step, observation, request)
        api = next((api for api, own in _STEPS.items() if own is step), "BrokerHeartbeat")
        return Diagnosis(step, self._silence(step, api), self._last_for(step, api))

    def _refusals(self) -> list[tuple[_Refusal, _Series]]:
        return [pair for api, each in self._series.items() for pair in each.items() if self._matters(api)]

    def _matters(self, api: str) -> bool:
        """Return whether a refusal can hold up the start. Other APIs do not, once the steps' requests get through."""
        return api in _STEPS or not {Step.REGISTER, Step.FETCH} <= self._done or "BrokerHeartbeat" not in self._last

    def _next_step(self) -> Step:
        if not self._last:
            return Step.CONNECT
        steps = Step.REGISTER, Step.FETCH, Step.SNAPSHOT, Step.CATCH_UP
        return next((step for step in steps if step not in self._done), Step.UNFENCE)

    def _last_for(self, step: Step, api: str) -> Request | None:
        """Return the last request of a step or, if the broker has sent none, the one that should have led to it."""
        candidates = [
            self._last[each] for each in (api, "Fetch" if step is Step.SNAPSHOT else "") if each in self._last
        ]
        return max(candidates or self._last.values(), key=lambda request: request.number, default=None)

    def _silence(self, step: Step, api: str) -> str:
        if step is Step.CONNECT:
            return "no complete request has reached the controller"
        if step is Step.UNFENCE:
            wants_fence = self._last[api].answer is not None and self._last[api].message.want_fence
            return "its heartbeats keep WantFence after IsCaughtUp" if wants_fence else f"it sends no further {api}"
        if step is Step.MIGRATE:
            return f"it does not respond to {api}" if api in self._last else "the controller cannot take over"
        if api not in self._last:
            return f"it sends no {api}"
        if self._last[api].answer is None:
            return f"it does not send {api} again after a closed connection"
        return f"it sends no further {api}"

    def _refusal(self, api: str, request: Request) -> _Refusal | None:
        step = _STEPS.get(api, Step.CONNECT)
        if request.answer is None:
            if request.unanswered == "cancelled":  # The broker has not waited for the response.
                return None
            return _Refusal(step, f"{api} gets a closed connection: {request.unanswered}", is_error=True)
        try:
            errors, message, response = request.errors, request.message if api in _STEPS else None, request.response
        except ProtocolError:
            return _Refusal(step, f"{api} gets {outcome(request)}", is_error=True)
        if _OF_THE_CONTROLLER.intersection(errors):
            return None
        if errors:
            remedy = self._remedy(api, errors[0], message)
            observation = f"{api} gets {errors[0]}" + (f"; {remedy}" if remedy else "")
            return _Refusal(step, observation, is_error=True, extra_s=self._session_s * (errors[0] == _DUPLICATE))
        match api:
            case "ApiVersions" if len(self._last) == 1:
                return _Refusal(step, "it repeats ApiVersions, as if it could not read the response", may_be_slow=True)
            case "BrokerRegistration":
                return self._after_registration(request)
            case "Fetch":
                return self._after_fetch(message, response)
            case "FetchSnapshot":
                positions = [partition.position for topic in request.message.topics for partition in topic.partitions]
                if not self._advances(api, max(positions, default=0)):
                    return _Refusal(step, "FetchSnapshot repeats its Position, which must grow by the bytes received")
            case "BrokerHeartbeat":
                return self._after_heartbeat(message, response)
        return None

    def _advances(self, api: str, position: int) -> bool:
        before, self._positions[api] = self._positions.get(api), position
        return before is None or position > before

    def _after_registration(self, request: Request) -> _Refusal | None:
        if (broker_id := request.message.broker_id) != self._node_id:
            observation = f"BrokerRegistration has BrokerId {broker_id}, but the broker's id is {self._node_id}"
            self._other_id = Diagnosis(Step.REGISTER, observation, request)
        self._done.add(Step.REGISTER)
        return _Refusal(Step.REGISTER, "it repeats BrokerRegistration, although the controller has accepted it")

    def _after_fetch(self, message: Any, response: Any) -> _Refusal | None:
        offsets = [partition.fetch_offset for topic in message.topics for partition in topic.partitions]
        partitions = [partition for topic in response.responses for partition in topic.partitions]
        if not offsets or not partitions:
            return _Refusal(Step.FETCH, "Fetch names no partition", is_error=True)
        if partitions[0].diverging_epoch.epoch >= 0:
            remedy = "LastFetchedEpoch must be the epoch of the record before FetchOffset"
            return _Refusal(Step.FETCH, f"Fetch gets a DivergingEpoch; {remedy}", is_error=True)
        self._done.add(Step.FETCH)
        if partitions[0].snapshot_id.epoch >= 0:
            self._done.discard(Step.SNAPSHOT)
            self._positions.pop("FetchSnapshot", None)  # The broker rightly begins again at position 0.
            if "FetchSnapshot" not in self._last:
                return _Refusal(Step.SNAPSHOT, "Fetch gets a SnapshotId, and the broker sends no FetchSnapshot")
            remedy = (
                "LastFetchedEpoch must then be its epoch" if offsets[0] else "FetchOffset must then be its end offset"
            )
            return _Refusal(Step.SNAPSHOT, f"Fetch gets a SnapshotId again after the snapshot was fetched; {remedy}")
        self._done.add(Step.SNAPSHOT)
        if partitions[0].records and not self._advances("Fetch", offsets[0]):
            return _Refusal(Step.FETCH, "Fetch repeats its FetchOffset, which must follow the last record received")
        return None

    def _after_heartbeat(self, message: Any, response: Any) -> _Refusal | None:
        self._series.pop("BrokerRegistration", None)
        if message.want_shut_down:
            return _Refusal(Step.UNFENCE, "its heartbeats have WantShutDown", is_error=True)
        if response.is_caught_up:
            self._done.add(Step.CATCH_UP)
        elif not self._advances("BrokerHeartbeat", offset := message.current_metadata_offset):
            observation = f"CurrentMetadataOffset stays at {offset}, so BrokerHeartbeat gets no IsCaughtUp"
            return _Refusal(Step.CATCH_UP, observation, may_be_slow=True)
        return None

    def _remedy(self, api: str, error: str, message: Any) -> str | None:
        if api == "BrokerRegistration" and error in ("UNSUPPORTED_VERSION", "INVALID_REGISTRATION"):
            if error == "UNSUPPORTED_VERSION" or all(feature.name != FEATURE_NAME for feature in message.features):
                levels = ", ".join(f"{name} {int(level)}" for name, level in sorted(self._features.items()))
                return f"Features must have ranges that include {levels}"
            if any(listener.security_protocol not in SECURITY_PROTOCOLS for listener in message.listeners):
                return "each listener must have a SecurityProtocol from 0 to 3"
            listeners = ", and Listeners the inter-broker listener" if message.is_migrating_zk_broker else ""
            return f"LogDirs (v2 and later) must have the directory.id of each meta.properties{listeners}"
        if api == "BrokerRegistration" and error == "BROKER_ID_NOT_REGISTERED":
            return "IsMigratingZkBroker must be set in ZooKeeper mode, and only there"
        if api == "ApiVersions" and error == "UNSUPPORTED_VERSION":
            return "the next request must have a version that this response lists"
        if api == "Fetch" and error == "INVALID_REQUEST":
            return _remedy_of_invalid_fetch(message)
        return _REMEDIES.get(error)


def _remedy_of_invalid_fetch(message: Any) -> str:
    """Name the field for which KafkaRaftClient.handleFetchRequest rejects a Fetch."""
    if not fetches_metadata_partition(message):
        return "Topics must have only partition 0 of TopicId AAAAAAAAAAAAAAAAAAAAAQ, which needs v13 or later"
    partition = message.topics[0].partitions[0]
    for name, value in (
        ("MaxWaitMs", message.max_wait_ms),
        ("FetchOffset", partition.fetch_offset),
        ("LastFetchedEpoch", partition.last_fetched_epoch),
        ("CurrentLeaderEpoch", partition.current_leader_epoch),
    ):
        if value < 0:
            return f"{name} must not be negative, and may be 0 in the first Fetch"
    return "LastFetchedEpoch must not be above CurrentLeaderEpoch"


def _quoted(request: Request) -> list[str]:
    """Return a line for a request, and one for its response."""

    def text(value: object) -> str:
        return shortened(msgspec.json.encode(value).decode(), QUOTED_MAX)

    fields = as_json(request)
    name = f"{fields['api']} v{fields['version']} " if "api" in fields else ""
    message = text(fields["request"]) if "request" in fields else shortened(request.sent.frame.hex(), QUOTED_MAX)
    response = text(fields["response"]) if fields.get("response") else outcome(request).removeprefix("no response: ")
    response = response if request.answer is not None else f"none ({response})"
    return [f"last request: {name}{message}", f"its response: {response}"]
