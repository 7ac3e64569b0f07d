"""Builds the class paths for Kafka's published tests. Jars are fetched and sources compiled on first use."""

import hashlib
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from pykraft.lab import jars
from tests.lab.helpers import ensure_more

HERE: Final = Path(__file__).parent

TESTED: Final = (
    "kafka_2.13",
    "kafka-clients",
    "kafka-group-coordinator",
    "kafka-metadata",
    "kafka-raft",
    "kafka-server",
    "kafka-server-common",
    "kafka-storage",
    "kafka-storage-api",
    "kafka-tools",
)
"""Kafka's modules whose test classes the integration tests use."""

HARNESS: Final = ("kafka-test-common-runtime", "kafka-test-common-internal-api")
"""The modules of Kafka's test harness, which are separate artifacts since 4.1."""

FIXTURES: Final = (
    "kafka-clients",
    "kafka-metadata",
    "kafka-server",
    "kafka-server-common",
    "kafka-storage",
    "kafka-storage-api",
)
"""The modules whose test helpers Kafka 4.4 publishes under the classifier `test-fixtures`."""

JUNIT: Final = {"3.9.1": "1.10.2", "4.1.2": "1.13.1", "4.4.0": "1.14.4"}
"""The releases whose tests can be run, each with the version of JUnit's platform that it has."""

SECURED: Final = ("3.9.1",)
"""The releases whose tests also run against a controller with TLS and SASL, through subclasses in `secured/`."""

WITH_BROKERS: Final = ("3.9.1",)
"""The releases whose tests also run with pykraft's brokers, through the classes in `broker/`."""

LIBRARIES: Final = (
    ("org.mockito", "mockito-core", "5.10.0"),
    ("org.hamcrest", "hamcrest", "2.2"),
    ("org.bouncycastle", "bcpkix-jdk18on", "1.78.1"),
)
"""The other libraries that Kafka's tests need, as Maven group, artifact and version."""

KERBEROS: Final = (
    *(
        ("org.apache.directory.server", f"apacheds-{part}", "2.0.0-M24")
        for part in ("core-api", "interceptor-kerberos", "jdbm-partition", "ldif-partition", "protocol-kerberos")
    ),
    *(("org.apache.directory.api", f"api-ldap-{part}", "1.0.0") for part in ("codec-standalone", "net-mina")),
)
"""The libraries of the tests' Kerberos server. They come last, since they include older Bouncy Castle classes."""


RENAMED: Final = {
    "4.": {"kafka.raft.OffsetAndEpoch": "kafka.server.common.OffsetAndEpoch"},
    "4.4.": {
        "common.record.": "common.record.internal.",
        "kafka.server.ControllerMutation": "org.apache.kafka.server.quota.ControllerMutation",
        "kafka.server.QuotaFactory;": "org.apache.kafka.server.quota.QuotaFactory;",
        "fromKRaftVersion": "fromMetadataVersion",
        "ReplicatedLog": "RaftLog",
        "replicatedLog": "raftLog",
        "new MetadataDelta(image)": "new MetadataDelta.Builder().setImage(image).build()",
    },
}
"""Text replacements that adapt the Java sources in `controller/` to names that Kafka has changed, by release."""


def kafka(version: str) -> str:
    """The class path of a release's tests with Kafka's own controller. Raises LabError."""
    libs = f"{jars.ensure(version)}:{_test_jars(version)}"
    ours = [HERE / "junit", *([HERE / "secured"] if version in SECURED else [])]
    classes = [str(jars.compile_sources(version, directory, libs)) for directory in ours]
    return ":".join([*classes, str(HERE / "resources"), libs])


def pykraft(version: str) -> str:
    """Return the class path on which pykraft's ControllerServer replaces Kafka's. Raises LabError."""
    libs = kafka(version)
    renamed = [names for start, names in RENAMED.items() if version.startswith(start)]
    with TemporaryDirectory(prefix="pykraft-suite-") as directory:
        sources = Path(shutil.copytree(HERE / "controller", directory, dirs_exist_ok=True))
        for source in sources.rglob("*.java"):
            text = source.read_text()
            for before, after in (pair for names in renamed for pair in names.items()):
                text = text.replace(before, after)
            source.write_text(text)
        return f"{jars.compile_sources(version, sources, libs)}:{libs}"


def pykrafts_brokers(version: str) -> str:
    """Return the class path on which pykraft replaces both ControllerServer and BrokerServer. Raises LabError."""
    libs = pykraft(version)
    return f"{jars.compile_sources(version, HERE / 'broker', libs)}:{libs}"


def _test_jars(version: str) -> str:
    wanted: list[tuple[str, ...]] = [("org.apache.kafka", module, version, "test") for module in TESTED]
    if jars.has_no_zookeeper(version):
        wanted += [("org.apache.kafka", module, version) for module in HARNESS]
    if version.startswith("4.4."):
        wanted += [("org.apache.kafka", module, version, "test-fixtures") for module in FIXTURES]
    junit = ("org.junit.platform", "junit-platform-console-standalone", JUNIT[version])
    wanted += [junit, *LIBRARIES]
    directory = f"tests-{hashlib.sha256(repr(wanted).encode()).hexdigest()[:8]}"  # Another list is fetched anew.
    return f"{ensure_more(version, directory, wanted)}:{ensure_more(version, 'tests-kerberos', KERBEROS)}"
