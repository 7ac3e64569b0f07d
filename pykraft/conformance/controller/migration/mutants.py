"""Faults ("mutants") that are injected into a migrating controller, to check that the cases detect them.

They cannot be imitated by altering the controller's network traffic.
"""

from pykraft.conformance.case import Mutant


def miscopies(record: str, **fields: object) -> Mutant:
    """Return a fault that migrates a record type with the wrong values in `fields`, or drops it if there are none."""
    return {"miscopies": record, "fields": fields}


def omits(operations: str) -> Mutant:
    """Return a fault that drops the ZooKeeper dual writes that match a regular expression, such as `Delete /a/.*`."""
    return {"omits": operations}
