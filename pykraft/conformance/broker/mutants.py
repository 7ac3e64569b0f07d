"""Faults ("mutants") that test the suite itself: they alter a correct broker's traffic so that it looks faulty."""

from collections.abc import Callable

from pykraft.conformance.broker.records import instead_of
from pykraft.conformance.case import Mutant, on
from pykraft.journal.request import Request
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord


def gives_up(api: str, after: str) -> Mutant:
    """Return a fault that imitates a broker which stops retrying an API after the error `after`.

    If `after` is "", the broker stops after a lost response.
    """
    return {"gives_up": api, "after": after}


def assumes(api: str, response: Callable[[Request], Message]) -> Mutant:
    """Return a fault that imitates a broker which does not wait for the controller's responses to an API.

    The broker acts on `response(request)` instead.
    """
    return {"assumes": api, "response": response}


def misreads(record: str, **fields: object) -> Mutant:
    """Return a fault that makes the broker misread a type of metadata record, by overwriting `fields`.

    Without `fields`, the broker gets NoOpRecords in place of these records.
    """

    def changed(message: Message, version: int) -> bytes:
        if not fields:
            return encode_record(NoOpRecord(), 0)
        for name, value in fields.items():
            setattr(message, name, value)
        return encode_record(message, version)

    return on("Fetch", change=instead_of(record, changed))
