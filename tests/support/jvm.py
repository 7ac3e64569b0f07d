"""The JVM of the short Java programs that tests run."""

from pykraft.lab import jars


def quick_java():
    """Return the `java` command for short programs, which end before the optimizing compiler would pay off."""
    return [jars.java(), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
