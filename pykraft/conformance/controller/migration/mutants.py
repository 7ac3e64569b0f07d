"""Mutants inside a migrating controller, which no change of its Kafka traffic can imitate."""

from __future__ import annotations

from pykraft.conformance.case import Mutant


def miscopies(record: str, **fields: object) -> Mutant:
    """Return a mutant whose copy has other values in `fields` of a record type; without fields, it lacks the type."""
    return {"miscopies": record, "fields": fields}


def omits(operations: str) -> Mutant:
    """Return a mutant whose dual writes lack the operations that match a regular expression, such as `Delete /a/.*`."""
    return {"omits": operations}
