"""Mutants: faults injected into a migrating controller to test the cases. No change of its traffic can imitate them."""

from __future__ import annotations

from pykraft.conformance.case import Mutant


def miscopies(record: str, **fields: object) -> Mutant:
    """Return a fault that migrates a record type with the wrong values in `fields`, or drops it if there are none."""
    return {"miscopies": record, "fields": fields}


def omits(operations: str) -> Mutant:
    """Return a mutant whose dual writes lack the operations that match a regular expression, such as `Delete /a/.*`."""
    return {"omits": operations}
