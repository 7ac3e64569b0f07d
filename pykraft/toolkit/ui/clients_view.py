"""The data that the clients page shows. It is plain data, so that it can be sent to the UI process."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple


class RecordView(NamedTuple):
    """A record, with the beginnings of its key and value."""

    offset: int
    key: bytes | None
    value: bytes | None


class PartitionView(NamedTuple):
    """A partition's state on its leader. `start` and `end` are the log start offset and the high watermark."""

    name: str
    leader: int
    isr: Sequence[int]
    replicas: Sequence[int]
    start: int
    end: int
    latest: RecordView | None
    messages: int
    """The number of records that a consumer with isolation.level=read_committed gets."""


class GroupView(NamedTuple):
    """A consumer group. `members` are client ids, and `lags` is the consumer lag of each partition, in records.

    `unknown` is the reason why the lag cannot be told, if there is one.
    """

    name: str
    state: str
    members: Sequence[str]
    lags: Mapping[str, int]
    unknown: str = ""


class Bar(NamedTuple):
    """A fault, drawn as a bar in the timeline rows that `lanes` names.

    Times are in seconds since the start of the timeline. `until_s` is None while the fault lasts.
    """

    text: str
    lanes: Sequence[str]
    at_s: float
    until_s: float | None
    number: int = 0
    remark: str | None = None


class FindingView(NamedTuple):
    """A problem found by a chaos run. `fault_number` identifies the injected fault that led to it, if any."""

    kind: str
    what: str
    advice: str | None
    at_s: float
    fault_number: int | None
    context: str = ""


class ClientsView(NamedTuple):
    """A snapshot of a cluster's clients, faults and partitions, for the clients page.

    `verdict` is the headline of a chaos run, and `remarks` are its notes and figures. `rates` maps the label of each
    throughput chart to its per-second counts, starting at `began_ms`. `partition_count` is the total number of
    partitions, even if `partitions` lists only some.
    """

    began_ms: int
    duration_s: float
    verdict: str | None
    remarks: Sequence[str]
    findings: Sequence[FindingView]
    faults: Sequence[Bar]
    rates: Mapping[str, Sequence[int]]
    groups: Sequence[GroupView]
    partitions: Sequence[PartitionView]
    partition_count: int
    topic_names: Mapping[bytes, str]
    tone: str | None = None
    checks: Sequence[tuple[str, str]] = ()
    """The checks of a chaos run that passed or were skipped, as (result, description) pairs."""
    occurrences: Sequence[FindingView] = ()
    """Each occurrence of a problem, for the timeline. In `findings`, problems with the same remedy are merged."""
    groups_left_out: int = 0
    faults_left_out: int = 0
    unavailable_coordinators: int = 0
    """The number of partitions of __consumer_offsets without a running leader. Their groups are not in `groups`."""
