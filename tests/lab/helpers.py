"""Lab helpers that only tests use: a check of message counts, and fetching extra jars."""

import zipfile

from pykraft.lab import downloads, jars
from pykraft.lab.errors import LabError
from tests.support.profile import MANY_EXAMPLES

WORKLOAD_RATE = 200 if MANY_EXAMPLES else 50
"""Messages per second of a client that runs beside a test. Each is a request, which costs the brokers' JVMs time."""


def require_whole(accounts):
    """Raise LabError if a message was lost, duplicated, reordered or not acknowledged."""
    if not accounts.is_whole:
        raise LabError(f"messages were lost, duplicated, reordered or not acknowledged: {accounts}")


def fake_release(home):
    """Fill a release's directory in the jar cache with one empty jar, and mark it as complete."""
    (home / "libs").mkdir(parents=True)
    zipfile.ZipFile(home / "libs/kafka.jar", "w").close()
    (home / "complete").touch()


def ensure_more(version, folder, wanted):
    """Fetch the Maven artifacts `wanted` unless they are cached, and return their class path.

    Each is (group, artifact, version) with an optional classifier. They are stored in the subdirectory `folder` of the
    jar cache for Kafka `version`.
    """
    home = jars.cache_folder() / version / folder
    jars._ensure(version, home, lambda _: None, wanted)
    return f"{home / 'libs'}/*"


def ensure_metadata_shell(version=jars.DEFAULT_VERSION):
    """Return the class path of `kafka-metadata-shell`. Fetch its Maven artifact unless a Kafka download provides it."""
    if version in downloads.downloads():
        return jars.class_path(version)
    wanted = [("org.apache.kafka", "kafka-shell", version), *jars._logging(version)]
    return ensure_more(version, "metadata-shell", wanted)
