"""Looks up a difference in tools/generators/broker_differences.toml."""

from fnmatch import fnmatchcase

from tools.generators.broker_differences import differences


def listed(difference, release):
    """Return the entry of broker_differences.toml that allows a difference from a Kafka release, or None."""
    found = {
        "api": difference.api,
        "field": difference.field,
        "where": difference.where,
        "release": release,
        "kafka": str(difference.kafka),
        "pykraft": str(difference.pykraft),
        "note": difference.step.note,
        "version": str(difference.version),
        "request": str(difference.step.request),
    }
    for entry in differences():
        for case in entry["cases"]:
            if all(
                any(fnmatchcase(found[key], each) for each in patterns.split("|")) for key, patterns in case.items()
            ):
                return entry
    return None
