"""Removes secrets and identifying names from metadata records: topics, users, hosts, racks and tokens.

Each name gets one pseudonym for the whole log, numbered in order of appearance. Internal topics, listener names, and
config values that are numbers or Kafka's keywords are kept, because the log would be useless without them. The value of
a secret config is never kept. An ACL matches the pseudonyms of the names that it matched.

A broker parses IP quotas, max.connections.per.ip.overrides and the `match` of client metrics, and skips other settings
if that fails. So these keep their syntax, with pseudonyms for each address and pattern.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from pykraft.config.errors import ConfigError
from pykraft.core.controller.address_ranges import address_range
from pykraft.core.controller.authorizer import WILDCARD, AclResourceType, PatternType, host_text
from pykraft.core.controller.configs.client_metrics import check_client_metrics_configs
from pykraft.core.controller.configs.controller_config import parse_host_counts
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import RELEASES
from pykraft.core.controller.secrets import SECRET_FIELDS
from pykraft.core.image.model import ResourceType
from pykraft.protocol.message import Message
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.toolkit.log.editing.acl_patterns import AddressRanges, Network, Prefixes, address_outside_ranges
from pykraft.toolkit.log.editing.public_values import is_public, may_be_secret

INTERNAL_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state", "__share_group_state"})
_KEPT_USERS: Final = (WILDCARD, "ANONYMOUS")
_USER: Final = "User"
_KINDS: Final[dict[int, str]] = {AclResourceType.TOPIC: "topic", AclResourceType.DELEGATION_TOKEN: "token"}
"""The pseudonym prefix for each ACL resource type, as in `topic-3`. Other types use `resource`."""


def drop_unknown_fields(struct: Any) -> None:
    """Remove the tagged fields of other releases and vendors, which can hold any name."""
    if getattr(struct, "unknown_tagged_fields", None):
        struct.unknown_tagged_fields = ()


def _type_name(resource_type: int) -> str:
    return next((known.name.lower() for known in AclResourceType if known == resource_type), str(resource_type))


class Names:
    """Replaces names in records with pseudonyms. `table` maps (kind, pseudonym) to the name, and holds no secrets."""

    def __init__(self) -> None:
        self.table: dict[tuple[str, str], str] = {}
        self.replaced_broker_configs: set[str] = set()
        """The keys of the broker configs whose values were replaced whole, which a real broker may reject."""
        self._resolved_hosts: set[str] = set()
        """The hosts that a broker resolves, whose pseudonyms are therefore IP addresses, also in ACLs."""
        self._numbers: defaultdict[str, dict[str, int]] = defaultdict(dict)
        self._prefixes = defaultdict[int, Prefixes](Prefixes, {AclResourceType.TOPIC: Prefixes(INTERNAL_TOPICS)})
        self._prefixes_by_principal_type = defaultdict[str, Prefixes](lambda: Prefixes(_KEPT_USERS))
        self._ranges = AddressRanges()

    def learn(self, messages: Iterable[Message]) -> None:
        """Collect the ACL patterns of a log in a first pass, since an ACL may come after the names that it matches.

        Modifies the records, so the caller must discard them. Raises NotALogError.
        """
        ranges: list[Network] = []
        for message in messages:
            if isinstance(message, AccessControlEntryRecord):
                with suppress(ValueError):
                    ranges.append(address_range(message.host, any_interface=True))
                if message.resource_type == AclResourceType.USER and message.pattern_type == PatternType.LITERAL:
                    message.resource_name = WILDCARD  # Users are numbered by their other mentions.
            self.rewrite(message)
        self._ranges = AddressRanges(ranges)
        self.table.clear()

    def rewrite(self, message: Message) -> None:
        """Replace the names and secrets in a record, in place."""
        rewrite = _REWRITES.get(type(message).__name__)
        if rewrite is not None:
            rewrite(self, message)

    def of(self, kind: str, name: str, beginning: str = "") -> str:
        """Return the pseudonym of a name of one kind, such as topic-3."""
        return self._noted(kind, name, f"{beginning}{kind}-{self._number(kind, name)}")

    def topic(self, name: str) -> str:
        return name if name in INTERNAL_TOPICS else self._resource(AclResourceType.TOPIC, name)

    def principal(self, text: str) -> str:
        principal_type, colon, name = text.partition(":")
        if not (colon and principal_type.isalpha()):
            return text and self.of("user", text)
        return text if name in _KEPT_USERS else f"{principal_type}:{self._user(name, principal_type)}"

    def config_value(self, resource_type: int, name: str, value: str) -> str:
        """Return the value of a config if it is neither a secret nor a name, and otherwise its pseudonym."""
        if may_be_secret(resource_type, name):
            return f"value-{self._number('value', value)}"
        return value if is_public(resource_type, name, value) else self.of("value", value)

    def _number(self, kind: str, name: str) -> int:
        numbers = self._numbers[kind]
        return numbers.setdefault(name, len(numbers) + 1)

    def _noted(self, kind: str, name: str, pseudonym: str) -> str:
        self.table[kind, pseudonym] = name
        return pseudonym

    def _resource(self, resource_type: int, name: str) -> str:
        return self.of(_KINDS.get(resource_type, "resource"), name, self._prefixes[resource_type].beginning(name))

    def _user(self, name: str, principal_type: str = _USER) -> str:
        if name in _KEPT_USERS:
            self._number("user", name)  # Every user with a quota or a password counts.
            return name
        return self.of("user", name, self._prefixes_by_principal_type[principal_type].beginning(name))

    def _host(self, host: str, *, as_address: bool = False) -> str:
        try:
            pseudonym = self._ranges.pseudonym(address_range(host, any_interface=True))
        except ValueError:
            number = self._number("host", host)
            pseudonym = self._ranges.address(host, number)
            if pseudonym is None and as_address:
                pseudonym = address_outside_ranges(number)
        return self.of("host", host) if pseudonym is None else self._noted("host", host, pseudonym)

    def _address(self, host: str) -> str:
        """Return an IP address as the pseudonym of a host, the same for each spelling of an IPv6 address."""
        with suppress(ValueError):
            host = host_text(host)
        self._resolved_hosts.add(host)
        return self._host(host, as_address=True)

    def _connection_limits(self, value: str) -> str | None:
        """Return a list of `host:count` with pseudonyms for the hosts, or None if the value is no such list."""
        try:
            limits = [(host_text(host), count) for host, count in parse_host_counts(value)]
        except ConfigError, ValueError:
            return None
        return ",".join(f"{self._address(host)}:{count}" for host, count in limits)

    def _client_match(self, value: str) -> str | None:
        """Return a list of `selector=pattern` with pseudonyms for the patterns, or None for any other value."""
        entries = [[part.strip() for part in entry.partition("=")] for entry in value.split(",")]
        try:
            for selector, _, pattern in entries:  # Python cannot judge Java's patterns, so any but an empty one passes.
                check_client_metrics_configs(max(RELEASES), "any", {"match": f"{selector}={pattern and 'any'}"})
        except ApiError:
            return None
        return ",".join(f"{selector}={self.of('value', pattern)}" for selector, _, pattern in entries)

    def _prefix(self, resource_type: int, prefix: str) -> str:
        """Return the pseudonym of an ACL prefix. The prefix of a USER resource keeps its principal type."""
        if resource_type == AclResourceType.USER:
            principal_type, colon, beginning = prefix.partition(":")
            if colon and principal_type.isalpha():
                return f"{principal_type}:{self._prefixes_by_principal_type[principal_type].pseudonym(beginning)}"
            if any(known.startswith(prefix) for known in (_USER, *self._prefixes_by_principal_type)):
                return prefix
        return self._prefixes[resource_type].pseudonym(prefix)

    def _pattern(self, resource_type: int, pattern_type: int, name: str) -> str:
        if resource_type == AclResourceType.CLUSTER:
            return name
        if pattern_type == PatternType.PREFIXED:
            return self._noted(f"{_type_name(resource_type)} prefix", name, self._prefix(resource_type, name))
        if name == WILDCARD:
            return name
        if resource_type == AclResourceType.USER:
            return self.principal(name)
        return self.topic(name) if resource_type == AclResourceType.TOPIC else self._resource(resource_type, name)

    def _topic(self, record: Any) -> None:
        record.name = self.topic(record.name)

    def _clear_elr(self, record: Any) -> None:
        if record.topic_name:  # without one it stands for all topics
            record.topic_name = self.topic(record.topic_name)

    def _registration(self, record: Any) -> None:
        for endpoint in record.end_points:
            endpoint.host = self._host(endpoint.host)
        if getattr(record, "rack", None):
            record.rack = self.of("rack", record.rack)

    def _voters(self, record: Any) -> None:
        for voter in record.voters:
            for endpoint in voter.endpoints:
                endpoint.host = self._host(endpoint.host)

    def _config(self, record: Any) -> None:
        if record.resource_type == ResourceType.TOPIC:
            record.resource_name = self.topic(record.resource_name)
        elif record.resource_type == ResourceType.GROUP:
            record.resource_name = self._resource(AclResourceType.GROUP, record.resource_name)
        elif record.resource_type not in (ResourceType.BROKER, ResourceType.BROKER_LOGGER):
            record.resource_name = self.of("resource", record.resource_name)
        if record.value is None:
            return
        with_syntax = _VALUES_WITH_SYNTAX.get((record.resource_type, record.name))
        value = None if with_syntax is None else with_syntax(self, record.value)
        if value is None:
            value = self.config_value(record.resource_type, record.name, record.value)
            if record.resource_type == ResourceType.BROKER and value != record.value:
                self.replaced_broker_configs.add(record.name)
        record.value = value

    def _quota(self, record: Any) -> None:
        for entity in record.entity:
            if entity.entity_name is None:
                continue
            if entity.entity_type == "user":
                entity.entity_name = self._user(entity.entity_name)
            elif entity.entity_type == "ip":
                entity.entity_name = self._address(entity.entity_name)
            else:
                entity.entity_name = self.of(entity.entity_type, entity.entity_name)

    def _acl(self, record: Any) -> None:
        record.resource_name = self._pattern(record.resource_type, record.pattern_type, record.resource_name)
        record.principal = self.principal(record.principal)
        if record.host != "*":
            record.host = self._host(record.host, as_address=record.host in self._resolved_hosts)

    def _scram(self, record: Any) -> None:
        record.name = self._user(record.name)
        for secret in SECRET_FIELDS.intersection(record.__struct_fields__):
            setattr(record, secret, bytes(len(getattr(record, secret))))

    def _token(self, record: Any) -> None:
        record.token_id = self._resource(AclResourceType.DELEGATION_TOKEN, record.token_id)
        if hasattr(record, "owner"):
            record.owner, record.requester = self.principal(record.owner), self.principal(record.requester)
            record.renewers = [self.principal(renewer) for renewer in record.renewers]


_VALUES_WITH_SYNTAX: Final[dict[tuple[int, str], Callable[[Names, str], str | None]]] = {
    (ResourceType.BROKER, "max.connections.per.ip.overrides"): Names._connection_limits,
    (ResourceType.CLIENT_METRICS, "match"): Names._client_match,
}
_REWRITES: Final[dict[str, Callable[[Names, Any], None]]] = {
    "TopicRecord": Names._topic,
    "ClearElrRecord": Names._clear_elr,
    "RegisterBrokerRecord": Names._registration,
    "RegisterControllerRecord": Names._registration,
    "VotersRecord": Names._voters,
    "ConfigRecord": Names._config,
    "ClientQuotaRecord": Names._quota,
    "AccessControlEntryRecord": Names._acl,
    "UserScramCredentialRecord": Names._scram,
    "RemoveUserScramCredentialRecord": Names._scram,
    "DelegationTokenRecord": Names._token,
    "RemoveDelegationTokenRecord": Names._token,
}
