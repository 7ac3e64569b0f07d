"""Keeps the requests that a fenced ZooKeeper-mode broker has not answered, up to and including those of its fencing.

The other brokers learn of a fencing even while ZooKeeper is down, and take over the broker's partitions. If that broker
returns without a restart, it still acts as their leader, and the full metadata that would demote it may have to wait
for ZooKeeper. It then gets the kept requests first, as if it had only been slow.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field

from pykraft.core.migration.propagator import repeatable
from pykraft.server.migration.request_batches import Batch, Queued


@dataclass(eq=False)
class KeptRequests:
    """The unanswered requests of the broker registration with `epoch`. Positions are sequence numbers of changes."""

    epoch: int
    built_position: int
    """The position up to which the broker's requests have been built."""
    fencing_position: int
    """The position of the last part of the change that fenced the broker."""
    requests: list[Queued] = field(default_factory=list)

    @property
    def is_pending(self) -> bool:
        """Whether any of the requests is still here, or is still to be built."""
        return bool(self.requests) or self.built_position < self.fencing_position

    def takes(self, batch: Batch) -> bool:
        is_change = not batch.is_full and not batch.is_refresh
        return is_change and self.built_position < batch.position <= self.fencing_position

    def put(self, batch: Batch, requests: Iterable[Queued]) -> None:
        self.requests += requests
        self.built_position = batch.position

    def put_first(self, unanswered: Iterable[Queued], *, is_first_sent: bool) -> None:
        """Keep the queue of a closed channel. With `is_first_sent`, the broker may have applied its first request."""
        queue = list(unanswered)
        if queue and is_first_sent:
            queue[0] = queue[0]._replace(request=repeatable(queue[0].request))
        self.requests = queue + self.requests

    def take(self) -> list[Queued]:
        """Remove and return the requests that have been built so far."""
        requests, self.requests = self.requests, []
        return requests
