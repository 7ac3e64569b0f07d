"""Turns the options of a cluster into its brokers' ids, ports and racks, and into Kafka's settings; no IO."""

import logging
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from pykraft.broker.settings import CLEANING_INTERVALS, SECURITY_SETTINGS, check_settings, without_listener_prefix
from pykraft.common.address import PORT_MAX
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig, listener_prefix
from pykraft.config.listeners import SecurityProtocol
from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, REPLICATION_QUOTAS
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import UnknownMetadataVersionError

BROKERS_MAX: Final = 100
CONTROLLERS_MAX: Final = 9
LOG_DIRS_MAX: Final = 32
FIRST_CONTROLLER_ID: Final = 3000
_HIGHEST_ID: Final = 2**31 - 1 - CONTROLLERS_MAX
_HOST: Final = re.compile(r"[\w.-]{1,255}|[0-9a-fA-F]*:[0-9a-fA-F]*:[\w:.%]*", re.ASCII)
_RACK: Final = re.compile(r"\S(.{0,253}\S)?")
_WILDCARDS: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}
"""The addresses that stand for all interfaces, each with its loopback address."""

PEER_CONNECTIONS: Final = 3
"""The number of connections from one broker to another: replication, transaction markers and verification."""
CLIENT_CONNECTIONS: Final = 2000
SESSION_TIMEOUT: Final = "broker.session.timeout.ms"
HEARTBEAT_INTERVAL: Final = "broker.heartbeat.interval.ms"
SESSION_TIMEOUT_MS: Final = 3000
HEARTBEATS_IN_SESSION: Final = 3
"""The number of broker heartbeats per session timeout. Kept low: heartbeats are most of an idle cluster's work."""
DEFAULTS: Final = {
    "replica.lag.time.max.ms": "3000",
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "5",
    "transaction.state.log.num.partitions": "5",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "1000",
    "metadata.max.idle.interval.ms": "0",
}
"""Settings that differ from Kafka's defaults, so that faults take effect soon and an idle cluster uses little CPU."""
_TIMING: Final = (
    "broker.session.timeout.ms",
    "broker.heartbeat.interval.ms",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.timeout.ms",
    "replica.fetch.wait.max.ms",
    *CLEANING_INTERVALS,
    *(key for key in DEFAULTS if key.endswith(".ms")),
)
"""The keys of the timeouts, delays and intervals whose defaults in a test cluster differ from Kafka's."""
AUTHORIZER: Final = {"authorizer.class.name": STANDARD_AUTHORIZER}

_OWN_SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    "choose the broker ids instead": ("node.id", "broker.id"),
    "choose the number of controllers instead": (
        "process.roles",
        "controller.quorum.voters",
        "controller.quorum.bootstrap.servers",
        "*.auto.join.enable",
    ),
    "the controllers have one PLAINTEXT listener, on the loopback address": (
        "controller.listener.names",
        "control.plane.listener.name",
        "sasl.mechanism.controller.protocol",
        "listener.name.controller.*",
    ),
    "the cluster has no ZooKeeper": ("zookeeper.*", "password.encoder.*"),
    "the cluster keeps no data after it ends": ("log.dir", "log.dirs", "metadata.log.dir"),
}
"""The patterns of the Kafka settings that a test may not set, keyed by the explanation in the error."""
_OF_LISTENERS: Final = ("listener.", "listeners", "advertised.listeners", "inter.broker.listener.name")
_MECHANISM_WITH_DOTS: Final = re.compile(r"\.scram\.sha\.(256|512)\.")

log = logging.getLogger(__name__)


class BrokerSpec(NamedTuple):
    """A broker's id, port (0 for any free port), rack, and advertised port (None if it equals the bound port)."""

    broker_id: int
    port: int
    rack: str | None
    advertised_port: int | None = None


def broker_places(
    brokers: int | Iterable[int],
    port: int | Sequence[int],
    racks: Sequence[str],
    advertised_port: int | Sequence[int] | None = None,
) -> list[BrokerSpec]:
    """Give each broker its id, ports and rack. The options are as in `cluster`. Raises ConfigError."""
    if isinstance(brokers, Iterable) and not _is_text(brokers):
        ids = _distinct("broker id", brokers, _HIGHEST_ID)
        check_number("the number of brokers", len(ids), 1, BROKERS_MAX)
    else:
        ids = list(range(1, check_number("the number of brokers", brokers, 1, BROKERS_MAX) + 1))
    ports = _ports("port", port, len(ids), lowest=0)
    advertised = None if advertised_port is None else _ports("advertised port", advertised_port, len(ids), lowest=1)
    if isinstance(racks, str) or len(racks) > len(ids) or not all(_matches(_RACK, each) for each in racks):
        raise ConfigError(f"racks {racks!r}: give a list of names, at most one for each of the {len(ids)} brokers")
    return [
        BrokerSpec(each, ports[n], racks[n % len(racks)] if racks else None, advertised[n] if advertised else None)
        for n, each in enumerate(ids)
    ]


def _ports(what: str, given: int | Sequence[int], count: int, *, lowest: int) -> Sequence[int]:
    """Return `count` ports: the `given` list, or consecutive ports from the `given` number. 0 gives all zeros."""
    if not isinstance(given, Sequence) or _is_text(given):
        first = check_number(what, given, lowest, PORT_MAX)
        given = range(first, first + count) if first else [0] * count
    _distinct(what, [each for each in given if check_number(what, each, lowest, PORT_MAX)], PORT_MAX)
    if len(given) != count:
        raise ConfigError(f"{len(given)} {what}s for {count} brokers: give the first port, or one for each broker")
    return given


def first_controller_id(broker_ids: Iterable[int]) -> int:
    """Return the first controller's node id: 3000, or the highest broker id plus one if that is greater."""
    return max([FIRST_CONTROLLER_ID, *(each + 1 for each in broker_ids)])


def check_number(what: str, value: object, lowest: int, highest: int) -> int:
    """Return `value` if it is an integer from `lowest` to `highest`. Otherwise raise ConfigError."""
    if isinstance(value, bool) or not isinstance(value, int) or not lowest <= value <= highest:
        raise ConfigError(f"{what} cannot be {value!r}: give a number from {lowest} to {highest}")
    return value


def _distinct(what: str, given: Iterable[int], highest: int) -> list[int]:
    values = [check_number(what, each, 0, highest) for each in given]
    for value, count in Counter(values).items():
        if count > 1:
            raise ConfigError(f"{what} {value} is listed twice: give each broker its own")
    return values


def _is_text(value: object) -> bool:
    """Return whether a value is a string, so that a quoted number is not mistaken for a sequence of digits."""
    return isinstance(value, str)


def _matches(pattern: re.Pattern[str], value: object) -> bool:
    return isinstance(value, str) and pattern.fullmatch(value) is not None


def check_hosts(host: str, advertised_host: str | None) -> None:
    """Raise ConfigError unless the brokers advertise a host that clients can connect to."""
    for each in (host, advertised_host):
        if each is not None and not _matches(_HOST, each):
            raise ConfigError(f"{each!r} is not a host: give a name or an IP address, without a port")
    if (advertised_host or host) in _WILDCARDS:
        raise ConfigError(
            f"clients cannot connect to the host {advertised_host or host!r}: give as the advertised host the name or"
            " address under which they reach this machine"
        )


def local_host(host: str) -> str:
    """Return the host at which this process reaches a listener on `host`."""
    return _WILDCARDS.get(host, host)


def release_named(text: str) -> Release:
    """Return the release for a name such as `4.1`. Raises ConfigError."""
    if not isinstance(text, str):
        raise ConfigError(f"release={text!r}: give the name of one release as a text, such as '4.1'")
    try:
        return Release.from_text(text)
    except UnknownMetadataVersionError as error:
        raise ConfigError(f"release {text}: {error}") from error


def dotted_settings(overrides: Mapping[str, object], listener: str | None = None) -> dict[str, str]:
    """Convert keyword arguments such as `min_insync_replicas` to Kafka settings with dotted keys.

    Within a key, `scram_sha_256` becomes `scram-sha-256`. A listener name keeps its underscores if it is `listener` or
    appears in the `listeners` setting.
    """
    names = [listener or "", *re.findall(r"(\w+)://", str(overrides.get("listeners", "")))]
    prefixes = sorted((listener_prefix(each) for each in names if "_" in each), key=len, reverse=True)

    def key(name: str) -> str:
        dotted = _MECHANISM_WITH_DOTS.sub(r".scram-sha-\1.", name.replace("_", "."))
        own = next((each for each in prefixes if dotted.startswith(each.replace("_", "."))), "")
        return own + dotted[len(own) :]

    texts = setting_texts({key(name): value for name, value in overrides.items()})
    return {name: text for name, text in texts.items() if text is not None}


def is_of_listeners(key: str) -> bool:
    """Return whether `key` is a listener or security setting, which a test cluster passes only to its brokers."""
    return key in SECURITY_SETTINGS or key.startswith(_OF_LISTENERS)


def is_of_controllers(key: str) -> bool:
    """Return whether a cluster-wide setting is passed to the controllers as well as to the brokers."""
    return not is_of_listeners(key) and key not in REPLICATION_QUOTAS


def check_needed_protocols(settings: Iterable[str], protocols: Collection[SecurityProtocol] | None) -> None:
    """Raise ConfigError for a TLS, SASL or listener setting that no configured listener would use.

    For reauthentication, authentication delay and delegation token settings, only log a warning. `protocols` has the
    listeners' security protocols, or is None if `listeners` is not set.
    """
    has_tls, has_sasl = (any(getattr(each, kind) for each in protocols or ()) for kind in ("has_tls", "has_sasl"))
    for key in settings:
        name = without_listener_prefix(key)
        if not has_sasl and key.startswith(("connections.max.reauth.ms", "connection.failed.authentication.")):
            log.warning("%s has no effect on the brokers: no listener has SASL", key)
        elif not (has_tls or has_sasl) and key.startswith("delegation.token."):
            log.warning("%s has no effect on the brokers: no listener has TLS or SASL", key)
        elif (name.startswith("ssl.") and not has_tls) or (name.startswith(("sasl.", "java.")) and not has_sasl):
            kind = "TLS" if name.startswith("ssl.") else "SASL"
            raise ConfigError(f"{key} needs a listener with {kind}: choose the security, or set listeners")
        elif protocols is None and is_of_listeners(key):
            raise ConfigError(f"{key} needs the setting listeners: give that too, such as PLAINTEXT://:0")


def kafkas_timing(needed: Mapping[str, str]) -> dict[str, str]:
    """Return Kafka's default settings for timeouts, delays and cleaning intervals. `needed` gives minimums by key."""
    return {key: str(max(int(BROKER_CONFIGS[key].default or 0), int(needed.get(key, 0)))) for key in _TIMING}


def cluster_properties(
    settings: Mapping[str, str], places: Sequence[BrokerSpec], release: Release, *, authorizer: bool
) -> dict[str, str]:
    """Return the Kafka settings that all nodes share: the defaults for tests, overridden by `settings`.

    Logs a warning for each entry of `settings` that has no effect. Raises ConfigError.
    """
    for key in settings:
        for reason, patterns in _OWN_SETTINGS.items():
            if any(fnmatchcase(key, each) for each in patterns):
                raise ConfigError(f"{key} cannot be set: {reason}")
    if "broker.rack" in settings and places[0].rack is not None:
        raise ConfigError("broker.rack contradicts the racks: give only one of them")
    if authorizer and settings.get("authorizer.class.name") == "":
        raise ConfigError("an empty authorizer.class.name contradicts the authorizer: give only one of them")
    check_settings(settings, release)
    shared = session_timers(settings) | internal_replication(len(places))
    return {**DEFAULTS, **shared, **(AUTHORIZER if authorizer else {}), **settings}


def session_timers(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the session timeout and the heartbeat interval of in-memory brokers that serve clients.

    A value in `settings` decides, and the other one is chosen to suit it. Raises ConfigError.
    """
    given = KafkaConfig.of(settings)
    heartbeat_ms = given.integer(HEARTBEAT_INTERVAL, 0)
    session_ms = given.integer(SESSION_TIMEOUT, max(SESSION_TIMEOUT_MS, HEARTBEATS_IN_SESSION * heartbeat_ms))
    if heartbeat_ms >= session_ms:
        raise ConfigError(
            f"{HEARTBEAT_INTERVAL}={heartbeat_ms}: brokers would be fenced all the time; give less than"
            f" {SESSION_TIMEOUT}={session_ms}"
        )
    heartbeat_ms = heartbeat_ms or max(1, min(session_ms, SESSION_TIMEOUT_MS) // HEARTBEATS_IN_SESSION)
    return {SESSION_TIMEOUT: str(session_ms), HEARTBEAT_INTERVAL: str(heartbeat_ms)}


def internal_replication(brokers: int) -> dict[str, str]:
    """Return the settings that give the internal topics up to three replicas, in a cluster of that many brokers."""
    return {
        "offsets.topic.replication.factor": str(min(3, brokers)),
        "transaction.state.log.replication.factor": str(min(3, brokers)),
        "transaction.state.log.min.isr": "2" if brokers >= 3 else "1",
    }


def descriptors_for(brokers: int) -> int:
    """Return the number of file descriptors for that many brokers and their clients, with both ends in this process."""
    return 2 * (PEER_CONNECTIONS * brokers**2 + CLIENT_CONNECTIONS)
