"""Tracks the successful and failed requests of producers, to detect stalls and dropped records. Does no IO.

A producer is identified by its transactional id, or by its client id and producer id. A new producer may replace it. If
a producer stops sending without a failed request, the checks `stalled` and `abandoned` are inconclusive. The check
`abandoned` is also inconclusive if the producer may have dropped records before any broker read them. There are three
signs of such drops:

- The producer was silent for a while, and no record from that time arrived later.
- It does not retry a failed request.
- It has no idempotence, changes its connection, and has had no failure that would show whether it retries.

If every input record has reached the application's output, the first and third signs are ignored, unless the
application also writes batches that carry no input record's id, such as heartbeats.
"""

import math
from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from pykraft.chaos import remedies
from pykraft.chaos.evidence import Doubt, Evidence
from pykraft.chaos.harms import Harm
from pykraft.chaos.stages import Wait
from pykraft.chaos.writes import Attempt

FAILURES_MIN: Final = 3
"""A producer has stalled at a partition after this many consecutive failures there since the faults ended.

This applies even if it succeeds at other partitions.
"""
RETRY_S: Final = 2.0
"""How long after a failed write its retry is expected. This is twice the default of `retry.backoff.max.ms`."""
_UNUSUAL_PAUSES: Final = 5
_UNEXPLAINED_S: Final = 1.5
"""The margin by which a producer's pause must exceed its longest send latency to suggest that it dropped records."""
_OWN_ERRORS: Final = frozenset(
    {
        "MESSAGE_TOO_LARGE",
        "RECORD_LIST_TOO_LARGE",
        "INVALID_RECORD",
        "INVALID_TIMESTAMP",
        "INVALID_TOPIC_EXCEPTION",
        "TOPIC_AUTHORIZATION_FAILED",
        "POLICY_VIOLATION",
        "UNSUPPORTED_COMPRESSION_TYPE",
    }
)
"""The errors that the application's own records or permissions cause, so that no retry is expected."""


class ProducerRequest(NamedTuple):
    """A producer's request other than Produce. `error` is None if it has succeeded."""

    api: str
    client: str
    transactional_id: str | None
    broker: int
    arrived_s: float
    ended_s: float
    error: str | None


@dataclass(slots=True)
class _Progress:
    """A producer's writes to one partition. `failures` has the first and the latest failures since the last success."""

    failures: list[Attempt]
    success: Attempt | None = None
    successes: int = 0
    longest_pause_s: float = 0.0


@dataclass(slots=True)
class _Producer:
    """The successes and failures of one producer.

    `failed_steps` has its first and latest failed non-Produce requests since it last made progress. `has_reconnected`
    means that the producer is not idempotent and has switched connections while writing to a partition. `has_failed`
    means that one of its Produce requests has failed, so its retry behaviour could be observed.
    """

    client: str
    first_s: float
    peer: str = ""
    success_s: float = -math.inf
    longest_wait_s: float = 0.0
    has_reconnected: bool = False
    has_failed: bool = False
    partitions: dict[tuple[str, int], _Progress] = field(default_factory=dict)
    failed_steps: list[ProducerRequest] = field(default_factory=list)

    @property
    def topics(self) -> set[str]:
        return {topic for topic, _ in self.partitions}

    @property
    def failed_s(self) -> float:
        """The time of the latest failure that no success has followed."""
        writes = (attempt.arrived_s for progress in self.partitions.values() for attempt in progress.failures)
        return max([*writes, *(step.arrived_s for step in self.failed_steps)], default=-math.inf)


class Producers:
    """Tracks all producers, each identified by its transactional id, or else by its client id and producer id.

    `clients` has the client ids that sent records. `longest_pause_s` is the longest time between two successes at a
    partition.
    """

    def __init__(self) -> None:
        self.clients: set[str] = set()
        self.longest_pause_s = 0.0
        self._producers: dict[str | tuple[str, int], _Producer] = {}
        self._success_s: dict[tuple[str, str, int], float] = {}
        self._initialized_s: dict[str, float] = {}
        """By client id, the time of the last successful InitProducerId."""

    @property
    def transactional_ids(self) -> set[str]:
        """The transactional ids of the producers, except those whose process the chaos run has ended."""
        return {key for key in self._producers if isinstance(key, str)}

    def on_restart(self, open_peers: Container[str]) -> None:
        """After an application restart, forget the producers whose last connection is not in `open_peers`."""
        self._producers = {key: producer for key, producer in self._producers.items() if producer.peer in open_peers}

    def _producer(self, request: Attempt | ProducerRequest, producer_id: int, peer: str) -> _Producer:
        key = request.transactional_id or (request.client, producer_id)
        if key not in self._producers:
            self._producers[key] = _Producer(request.client, request.arrived_s)
        self._producers[key].peer = peer
        return self._producers[key]

    def add(self, topic: str, partition: int, attempt: Attempt) -> Wait:
        """Record the outcome of one batch in a Produce request, and return how long its success was awaited.

        That is the age of its first record, but at most the time since the partition's last success, because an
        application may give records an older timestamp.
        """
        wait = Wait()
        if attempt.was_abandoned or attempt.error in _OWN_ERRORS:
            return wait
        self.clients.add(attempt.client)
        producer = self._producer(attempt, attempt.sequence.producer_id, attempt.peer)
        progress = producer.partitions.setdefault((topic, partition), _Progress([]))
        producer.has_failed |= attempt.error is not None
        if progress.success is not None and progress.success.peer != attempt.peer and not attempt.is_idempotent:
            producer.has_reconnected = True
        if attempt.error is None:
            pause_s = attempt.ended_s - self._success_s.get((attempt.client, topic, partition), attempt.ended_s)
            producer.success_s = self._success_s[attempt.client, topic, partition] = attempt.ended_s
            self.longest_pause_s = max(self.longest_pause_s, pause_s)
            progress.longest_pause_s = max(progress.longest_pause_s, pause_s)
            producer.longest_wait_s = max(producer.longest_wait_s, attempt.ended_s - attempt.made_s(0))
            wait = Wait(min(pause_s, attempt.ended_s - attempt.made_s(0)), attempt.client)
            progress.success, progress.failures, progress.successes = attempt, [], progress.successes + 1
            if producer.failed_steps and producer.failed_steps[-1].arrived_s < attempt.arrived_s:
                producer.failed_steps = []
        elif progress.success is None or progress.success.arrived_s < attempt.arrived_s:
            progress.failures.append(attempt)
            del progress.failures[1:-FAILURES_MIN]
        return wait

    def on_step(self, step: ProducerRequest, peer: str) -> None:
        """Record the outcome of a producer's request other than Produce."""
        producer = self._producer(step, -1, peer)
        failed = producer.failed_steps
        if step.error is not None:
            if step.arrived_s > producer.success_s:
                producer.failed_steps = [*failed[:1], step]
        elif step.api != "FindCoordinator":
            producer.failed_steps = []
            if step.api == "EndTxn":
                producer.success_s = step.ended_s
            elif step.api == "InitProducerId":
                self._initialized_s[step.client] = step.arrived_s
        else:
            producer.failed_steps = [each for each in failed if each.api != step.api]

    def _was_replaced(self, old: _Producer, since_s: float) -> bool:
        """Return whether a newer producer has taken over a topic of `old`, and has had a success after `since_s`."""
        topics, last_s = old.topics, max(old.success_s, old.first_s)
        return any(
            each.first_s > last_s and each.success_s > since_s and (not topics or topics & each.topics)
            for each in reversed(self._producers.values())
        )

    def silent(self, healed_s: float) -> list[str]:
        """Return the client ids of the producers that have written, but not since the faults ended at `healed_s`."""
        quiet = (each for each in self._producers.values() if each.partitions and each.success_s < healed_s)
        return sorted({each.client for each in quiet if not self._was_replaced(each, each.success_s)})

    def may_retry(self, now_s: float) -> bool:
        """Return whether a producer that goes on writing elsewhere may still retry a partition's failed write."""
        return any(
            each.failures[-1].arrived_s <= producer.success_s and now_s - each.failures[-1].ended_s < RETRY_S
            for producer in self._producers.values()
            for each in producer.partitions.values()
            if each.failures
        )

    def possible_drops(self) -> Iterator[Doubt]:
        """Yield a `Doubt` for each sign that a producer dropped records that no broker received.

        One sign is an unusual pause in its writes that is too long to be explained by queueing. The other is a
        reconnect by a non-idempotent producer that has had no failed Produce request to show whether it retries.
        """
        for producer in self._producers.values():
            if producer.has_reconnected and not producer.has_failed:
                reason = "changed its connection without idempotence, and may have dropped an unread request"
                yield Doubt(("abandoned",), f"producer {producer.client!r} {reason}")
            for (topic, partition), each in producer.partitions.items():
                usual_s = (producer.success_s - producer.first_s - each.longest_pause_s) / max(1, each.successes)
                if each.longest_pause_s > max(_UNUSUAL_PAUSES * usual_s, producer.longest_wait_s + _UNEXPLAINED_S):
                    pause = f"wrote nothing to {topic}-{partition} for {each.longest_pause_s:.0f} s"
                    reason = f"producer {producer.client!r} {pause}; only its log can show whether sends failed then"
                    yield Doubt(("abandoned",), reason)

    def stalled(self, healed_s: float, topics: Container[str], *, may_lack_work: bool = False) -> Iterator[Evidence]:
        """Yield evidence for each producer that keeps failing on an existing topic, or has not recovered.

        With `may_lack_work`, a client counts as recovered if it has initialized a new producer after the failure.
        """
        for producer in self._producers.values():
            if may_lack_work and self._initialized_s.get(producer.client, -math.inf) > producer.failed_s:
                continue
            yield from [*self._failing_writes(producer, healed_s, topics)] or self._failing_step(producer)

    def _failing_step(self, producer: _Producer) -> Iterator[Evidence]:
        if (failed := producer.failed_steps) and not self._was_replaced(producer, failed[-1].arrived_s):
            first, last = failed[0], failed[-1]
            what = f"its {last.api} request got {last.error}, and it has written nothing since"
            advice = "retry the request, and replace a producer that can neither commit nor abort"
            yield Evidence(
                "stalled",
                what,
                advice,
                first.arrived_s,
                first.ended_s,
                last.client,
                api=first.api,
                broker=first.broker,
                error=first.error,
            )

    def _failing_writes(self, producer: _Producer, healed_s: float, topics: Container[str]) -> Iterator[Evidence]:
        for (topic, partition), progress in producer.partitions.items():
            if not progress.failures or topic not in topics:
                continue
            first, last = progress.failures[0], progress.failures[-1]
            if self._was_replaced(producer, last.arrived_s):
                continue
            if sum(each.arrived_s > healed_s for each in progress.failures) >= FAILURES_MIN:
                what = f"its writes to {{partition}} still get {last.error} from broker {last.broker}"
                advice = "check that the client refreshes its metadata; a later version may do so"
            elif producer.success_s < last.arrived_s:
                what = f"its write to {{partition}} got {last.error}, and none has succeeded since"
                advice = remedies.KEEP_SENDING
            else:
                continue
            yield Evidence(
                "stalled",
                what,
                advice,
                first.arrived_s,
                first.ended_s,
                last.client,
                None,
                topic,
                partition,
                api="Produce",
                broker=first.broker,
                harm=Harm.FAILS_WRITES,
                error=first.error,
            )
