"""The `java` command line with which tests run short-lived Java programs."""

from pykraft.lab import jars


def quick_java():
    """Return the `java` command for short programs, which end before the optimizing compiler would pay off."""
    return [jars.java(), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
