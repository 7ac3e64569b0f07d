"""Reads a list of tests that do not run. Its lines are NAME : REASON, with * for any text."""

from fnmatch import fnmatchcase


def reason_in(listing, name):
    """Return the reason of the first line in the text `listing` that matches a test's name, or None."""
    for line in listing.splitlines():
        pattern, _, reason = line.partition(" : ")
        if fnmatchcase(name, pattern.replace("[", "[[]")):
            return reason
    return None
