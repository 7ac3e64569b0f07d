"""The JVM of the short Java programs that tests run."""

from pykraft.lab import jars


def quick_java():
    """Return the start of its command. Such a program ends before the optimizing compiler has paid off."""
    return [jars.java(), "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
