"""The metadata that each Kafka release can migrate from ZooKeeper to KRaft, and the JDK that it needs for SASL.

Sources: KafkaConfig.scala (validateValues), MetadataVersion.java and docs/ops.html of each release.
"""

from collections.abc import Sequence
from typing import Final

from pykraft.lab import jars, programs
from pykraft.lab.errors import LabError

METADATA_VERSIONS: Final = {
    "3.4": "3.4-IV0",
    "3.5": "3.5-IV2",
    "3.6": "3.6-IV2",
    "3.7": "3.7-IV4",
    "3.8": "3.8-IV0",
    "3.9": "3.9-IV0",
}
"""The newest metadata.version of each release that can migrate. Also used as inter.broker.protocol.version."""

OLDEST_CONTROLLER: Final = "3.6"
"""The oldest Kafka controller that the lab migrates to.

Earlier ones lack metadata transactions, and their migration is a preview.
"""

FIRST_WITHOUT_SECURITY_MANAGER: Final = "3.9.1"
"""The first Kafka release whose SASL client does not depend on Subject.getSubject (KAFKA-17078)."""
JDK_WITHOUT_SECURITY_MANAGER: Final = 24
"""The first JDK on which Subject.getSubject always fails."""

ACLS, SCRAM, TOKENS = "ACLs", "SCRAM users", "delegation tokens"

_LEFT_OUT: Final = {
    "3.4": {
        ACLS: "brokers of 3.4 reject any authorizer in migration mode",
        SCRAM: "metadata.version 3.4-IV0 has no records for them",
        TOKENS: "metadata.version 3.4-IV0 has no records for them",
    },
    "3.5": {TOKENS: "metadata.version 3.5-IV2 has no records for them"},
}


def require_migratable(versions: Sequence[str], controllers: Sequence[str]) -> None:
    """Raise LabError unless the lab can run a migration with these Apache Kafka versions.

    `versions` are the brokers' versions, and `controllers` are the controllers' versions.
    """
    known = ", ".join(METADATA_VERSIONS)
    for version in versions:
        if jars.release(version) not in METADATA_VERSIONS:
            raise LabError(f"Kafka {version} cannot be migrated: use one of {known}")
    for version in controllers:
        if _order(version) < _order(OLDEST_CONTROLLER):
            raise LabError(
                f"the lab cannot migrate to Apache Kafka {version} controllers: use {OLDEST_CONTROLLER} or later"
            )
        if jars.release(version) not in METADATA_VERSIONS:
            raise LabError(f"Kafka {version} has no ZooKeeper support: use one of {known}")


def require_sasl(version: str, purpose: str) -> None:
    """Raise LabError if this Kafka version cannot log in with SASL on the lab's JDK.

    `purpose` names the feature that needs SASL, for the error message.
    """
    if _order(version) >= _order(FIRST_WITHOUT_SECURITY_MANAGER):
        return
    if (jdk := programs.java_version() or 0) >= JDK_WITHOUT_SECURITY_MANAGER:
        raise LabError(
            f"Kafka {version} cannot log in with SASL on JDK {jdk}, which {purpose} needs: set JAVA_HOME to a JDK"
            f" {programs.JDK_VERSION}, or use Kafka {FIRST_WITHOUT_SECURITY_MANAGER} or later"
        )


def newest(versions: Sequence[str]) -> str:
    """Return the newest of these Kafka versions. Its clients and controller work with the older versions."""
    return max(versions, key=_order)


def metadata_version(versions: Sequence[str]) -> str:
    """Return the newest metadata.version that all these versions support."""
    return METADATA_VERSIONS[jars.release(oldest(versions))]


def left_out(versions: Sequence[str]) -> dict[str, str]:
    """Return the kinds of metadata that brokers of these versions cannot migrate, each with the reason."""
    return dict(_LEFT_OUT.get(jars.release(oldest(versions)), {}))


def oldest(versions: Sequence[str]) -> str:
    """Return the oldest version, whose formats all the others can read."""
    return min(versions, key=_order)


def _order(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]
