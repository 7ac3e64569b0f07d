"""What the ledgers of a chaos run find, before it is grouped and blamed on a fault."""

from __future__ import annotations

from typing import Final, Literal, NamedTuple, TypeAlias, get_args

Kind: TypeAlias = Literal["lost", "duplicated", "reordered", "skipped", "stalled", "crashed", "left_open"]
KINDS: Final[tuple[Kind, ...]] = get_args(Kind)


class Evidence(NamedTuple):
    """Records, or a client, that came to harm between two times in seconds since 1970.

    `what` is the finding's sentence, with `{records}` for "12 records of orders-1" and `{were}` for the verb. `start`
    is the first offset, or -1 if the records have none. `api` and `broker` are those of the request that failed.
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
    suspects: tuple[str, ...] | None = ()
    """The names of the faults that have this effect; None if the application needs no fault for it."""
