"""Helpers for tests that start a JVM: its command line and its jars."""

from unittest.mock import patch

from pykraft.lab import jars


def quick_java():
    """Return the `java` command for short programs, which end before the optimizing compiler would pay off."""
    return [jars.java(), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def jars_on_demand():
    """Return a context manager in which a release's jars are fetched when their class path is first needed.

    No test then depends on an earlier one that has fetched them.
    """
    class_path = jars.class_path

    def fetching(version=jars.DEFAULT_VERSION):
        return class_path(version) if jars.is_present(version) else jars.ensure(version)

    return patch.object(jars, "class_path", fetching)
