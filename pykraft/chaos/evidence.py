"""The raw observations of a chaos run, before they are grouped into findings and attributed to faults."""

from typing import Final, Literal, NamedTuple, get_args

from pykraft.chaos.harms import DISTURBANCE, Harm

Kind = Literal[
    "lost", "duplicated", "reordered", "skipped", "stalled", "crashed", "left_open", "abandoned", "missing", "repeated"
]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)
NO_RESPONSE: Final = "no response"
PRODUCER_APIS: Final = frozenset(
    {
        "Produce",
        "InitProducerId",
        "FindCoordinator",
        "AddPartitionsToTxn",
        "AddOffsetsToTxn",
        "TxnOffsetCommit",
        "EndTxn",
    }
)


class Doubt(NamedTuple):
    """The reason why some kinds of findings could not be checked.

    With `voids_run`, a run without a finding gets no verdict instead of passing.
    """

    kinds: tuple[Kind, ...]
    reason: str
    voids_run: bool = False


class Evidence(NamedTuple):
    """An observed problem with some records or a client, between `from_s` and `until_s` (seconds since 1970).

    `what` is the template of the finding's message: `{records}` becomes text such as "12 records of orders-1", and
    `{were}` becomes "was" or "were". `start` is the first affected offset, or -1 if the records have no offset. `api`,
    `broker` and `error` describe the failed request.
    """

    kind: Kind
    what: str
    advice: str | None
    from_s: float
    until_s: float
    client: str | None = None
    group: str | None = None
    topic: str | None = None
    partition: int | None = None
    start: int = -1
    records: int = 0
    api: str | None = None
    broker: int | None = None
    harm: Harm = DISTURBANCE
    """A fault must have one of these effects to count as the cause; NONE if the problem needs no fault."""
    error: str | None = None
    token: str | None = None
    """The unique id in the affected input record, in the form that the application received."""
    context: tuple[tuple[float, str], ...] = ()
    """The (time, description) of events that happened at about the same time, but are not known to be the cause."""
