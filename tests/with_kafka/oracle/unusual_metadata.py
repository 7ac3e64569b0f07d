"""Generates legal metadata from the whole range of names, numbers and texts: znodes, and records that change them.

The znodes are spelled as Kafka's tools or other programs write them. Nothing here uses pykraft's conversions.
"""

import base64
import json
import math
import string
from ipaddress import IPv4Address, IPv6Address
from random import Random

from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord

TOPIC, BROKER = 2, 4
CODE_POINTS = (
    (0x20, 0x7E), (0x20, 0x7E), (0x00, 0x1F), (0x7F, 0xAD), (0xA0, 0x24F), (0x2000, 0x206F), (0x3000, 0x30FF),
    (0x0250, 0xD7FF), (0xE000, 0xFFFF), (0xFFE0, 0xFFFF), (0x10000, 0x10FFFF),
)  # fmt: skip
"""The Unicode ranges for random characters. Tricky ranges have their own entries, so that they are drawn often."""
ZEROS = "0000\u0660\u0966\uff10"
"""The digit zero in ASCII, which is repeated to make it more likely, and in three other Unicode scripts."""
UNESCAPED = string.ascii_letters + string.digits + "._-"
MECHANISMS = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
QUOTA_BITS = {
    "producer_byte_rate": 64,
    "consumer_byte_rate": 64,
    "connection_creation_rate": 32,
    "request_percentage": None,
    "controller_mutation_rate": None,
}
RESOURCE_TYPES = {2: "Topic", 3: "Group", 4: "Cluster", 5: "TransactionalId", 6: "DelegationToken", 7: "User"}
OPERATIONS = {2: "All", 3: "Read", 8: "Describe", 9: "ClusterAction", 10: "DescribeConfigs", 12: "IdempotentWrite"}
SECRETS = ("listener.name.tls.ssl.key.password", "listener.name.sasl.plain.sasl.jaas.config")
ELEMENTS = {"user": "users", "client-id": "clients", "ip": "ips"}


def escaped(name):
    """Return a name as Kafka's tools escape it."""
    return "".join(c if c in UNESCAPED else "".join(f"%{byte:02X}" for byte in c.encode()) for c in name)


class Generator:
    """Generates metadata from a seed. `addresses` has the address of each IP entity, and `users` the user names."""

    def __init__(self, seed):
        rng = self._rng = Random(seed)
        self.users = [self._name() for _ in range(5)]
        self._clients = [self._name() for _ in range(3)] + [rng.choice([".", "..", "clients", "<default>"])]
        self._resources = [(rng.choice([*RESOURCE_TYPES]), self._name(), rng.choice([3, 4])) for _ in range(5)]
        self.addresses = dict(self._address(has_ipv6=seed % 3 == 0) for _ in range(2))
        self.settings = {
            "password.encoder.secret": f"s{self._text()}s",
            "password.encoder.cipher.algorithm": rng.choice(["AES/CBC/PKCS5Padding", "AES/GCM/NoPadding"]),
            "password.encoder.keyfactory.algorithm": f"PBKDF2WithHmacSHA{rng.choice([1, 224, 256, 384, 512])}",
            "password.encoder.key.length": rng.choice(["128", "192", "256"]),
            "password.encoder.iterations": str(rng.randint(1024, 1100)),
        }
        self.spellings = {}
        """Maps a quota entity to its znode paths. There may be several, as a name can be escaped in different ways."""

    # -- values --------------------------------------------------------------------------------------------------

    def _text(self):
        rng = self._rng
        return "".join(chr(rng.randint(*rng.choice(CODE_POINTS))) for _ in range(rng.randint(0, 3)))

    def _name(self):
        letters = [*self._rng.choices(string.ascii_lowercase, k=2), *self._text()]
        self._rng.shuffle(letters)
        return "".join(letters)

    def _address(self, *, has_ipv6):
        rng = self._rng
        if has_ipv6 and rng.random() < 0.5:
            address = IPv6Address(0xFE80 << 112 | rng.getrandbits(32))
            return rng.choice([f"{address}", address.exploded.upper(), f"[{address}]", f"{address}%12"]), address
        address = IPv4Address(rng.getrandbits(32))
        padded = ".".join(f"{byte:03}" for byte in address.packed)
        return rng.choice([f"{address}", f"{address}", padded, f"{int(address)}"]), address

    def _integer(self, bits):
        """Return a positive integer, often next to a power of two or at the limit."""
        rng, highest = self._rng, 2 ** (bits - 1) - 1
        near_power = 2 ** rng.randint(1, bits - 1) + rng.randint(-1, 1)
        return min(highest, rng.choice([rng.randint(1, 10**6), rng.randint(1, highest), near_power, highest]))

    def _integer_text(self, bits):
        rng = self._rng
        zero = ord(rng.choice(ZEROS))
        digits = "0" * rng.choice([0, 0, 0, 25]) + str(self._integer(bits))
        return rng.choice(["", "", "+"]) + "".join(chr(zero + int(digit)) for digit in digits)

    def _double(self):
        rng = self._rng
        limits = [5e-324, 1.7976931348623157e308, math.inf, math.nan]
        return rng.choice([rng.uniform(0, 100), rng.random() * 10.0 ** rng.randint(-20, 30), rng.choice(limits)])

    def _double_text(self, value):
        if not math.isfinite(value):
            return self._padded("NaN" if math.isnan(value) else "Infinity")
        return self._padded(self._rng.choice([repr(value), f"{value:.17E}", value.hex(), f"+{value!r}d"]))

    def _padded(self, text):
        return self._rng.choice(["", "", " ", "\t"]) + text + self._rng.choice(["", "", " ", "\n", "\x00"])

    def _rate(self, entity, key):
        """Return a random value for the quota `key` of `entity`.

        The default IP quota stays below the maximum value, which a broker would not report.
        """
        return self._integer(QUOTA_BITS[key] - (entity == (("ip", None),)))

    def _quota_text(self, entity, key):
        if QUOTA_BITS[key]:  # Kafka's copy reads only ASCII digits.
            return self._rng.choice(["", "", "+", "00"]) + str(self._rate(entity, key))
        return self._double_text(self._double())

    def _credential_text(self):
        rng = self._rng
        keys = (base64.b64encode(rng.randbytes(rng.randint(0, 33))).decode() for _ in range(3))
        names = ("salt", "stored_key", "server_key")
        parts = [f"{name}={key.rstrip(rng.choice(['', '=']))}" for name, key in zip(names, keys, strict=True)]
        parts.append(f"iterations={self._integer_text(32)}")
        rng.shuffle(parts)
        return ",".join(parts) + rng.choice(["", "", ","])

    def _topic_config(self):
        rng = self._rng
        choices = {
            "retention.ms": self._padded(self._integer_text(64)),
            "min.insync.replicas": self._padded(self._integer_text(32)),
            "min.cleanable.dirty.ratio": self._double_text(rng.random()),
            "preallocate": self._padded(rng.choice(["TRUE", "false", "fal\u017fe"])),
            "cleanup.policy": self._padded(rng.choice(["compact", "delete , compact"])),
            "message.format.version": rng.choice(["3.0", "2.8.1", "0.10.2.1", "3.0-IV1"]),
            "leader.replication.throttled.replicas": self._padded(rng.choice(["*", "", "0:1,1:2"])),
        }
        return rng.choice([*choices.items()])

    def _broker_config(self, name):
        choices = {
            "log.retention.ms": self._padded(self._integer_text(64)),
            "leader.replication.throttled.rate": self._integer_text(64),
            f"plugin.{self._name()}": self._text(),
        }
        if name:
            choices |= {key: self._text() * self._rng.choice([1, 1, 200]) for key in SECRETS}
        return self._rng.choice([*choices.items()])

    def _entity(self):
        """Return a random quota entity as (type, name) pairs, and a quota key that is valid for it."""
        rng = self._rng
        user, client = ("user", rng.choice([*self.users, None])), ("client-id", rng.choice([*self._clients, None]))
        ip = ("ip", rng.choice([*self.addresses, None]))
        entity = rng.choice([(user,), (user,), (client,), (user, client), (ip,)])
        return entity, rng.choice([key for key, bits in QUOTA_BITS.items() if (bits == 32) == (entity == (ip,))])

    # -- znodes --------------------------------------------------------------------------------------------------

    def _element(self, name):
        """Return an entity name escaped for a znode path, as Kafka's tools do it or as another program might."""
        if name is None:
            return "<default>"
        if self._rng.random() < 0.4 or name == "<default>":
            return escaped(name)

        def spelled(letter):
            encoded = "".join(f"%{byte:02x}" for byte in letter.encode())
            plain = {" ": "+", "%": encoded, "+": encoded, "/": encoded}.get(letter, letter)
            return self._rng.choice([plain, plain, plain, encoded])

        return "".join(map(spelled, name))

    def _path(self, entity):
        parts = (f"{ELEMENTS[kind]}/{name if kind == 'ip' and name else self._element(name)}" for kind, name in entity)
        return f"/config/{'/'.join(parts)}"

    def _json(self, value):
        rng = self._rng
        text = json.dumps(value, ensure_ascii=rng.random() < 0.5, indent=rng.choice([None, None, 2]))
        return rng.choice([text, text, text, f"{text}\n", f"\ufeff{text}", f"{text}\x00"]).encode()

    def _config(self, config):
        return self._json({"version": 1, "config": config or self._rng.choice([{}, None])})

    def znodes(self, encrypt):
        """Generate the znodes of a random cluster as {path: data}. Some paths may be illegal in ZooKeeper.

        `encrypt` encodes the values of secret broker configs.
        """
        rng = self._rng
        znodes = {"/controller_epoch": b"1", "/latest_producer_id_block": _PRODUCER_IDS}
        for name in ("orders", "a.b_c-D"):
            topic_id = base64.urlsafe_b64encode(rng.randbytes(16)).decode().rstrip("=")
            assignment = {"version": 3, "topic_id": topic_id, "partitions": {"0": [1]}}
            state = {"version": 1, "controller_epoch": 1, "leader": 1, "leader_epoch": 0, "isr": [1]}
            znodes[f"/brokers/topics/{name}"] = self._json(assignment)
            znodes[f"/brokers/topics/{name}/partitions/0/state"] = self._json(state)
            znodes[f"/config/topics/{name}"] = self._config(
                dict(self._topic_config() for _ in range(rng.randint(0, 3)))
            )
        for name in ("1", ""):
            config = dict(self._broker_config(name) for _ in range(rng.randint(0, 4)))
            config |= {key: encrypt(config[key]) for key in config.keys() & SECRETS}
            znodes[f"/config/brokers/{name or '<default>'}"] = self._config(config)
        return znodes | self._entity_znodes() | self._acl_znodes() | self._token_znode()

    def _entity_znodes(self):
        rng, configs, znodes = self._rng, {}, {}
        for _ in range(8):
            entity, key = self._entity()
            configs.setdefault(entity, {})[key] = self._quota_text(entity, key)
        for user in rng.sample(self.users, 3):
            configs.setdefault((("user", user),), {})[MECHANISMS[rng.choice([1, 2])]] = self._credential_text()
        for entity, config in configs.items():
            versions = [config]
            if rng.random() < 0.15:
                outdated = {key: self._credential_text() for key in config if key in MECHANISMS.values()}
                versions.insert(0, rng.choice([config, config, {}, {}, outdated]))
            for version in versions:
                path = self._path(entity)
                znodes[path] = self._config(version)
                self.spellings.setdefault(entity, set()).add(path)
        return znodes

    def _acl_znodes(self):
        rng, znodes = self._rng, {}
        for resource_type, name, pattern in self._resources[:4]:
            acls = [
                {
                    "principal": f"User:{rng.choice(self.users)}",
                    "host": rng.choice(["*", *self.addresses]),
                    "operation": rng.choice([str, str.upper, str.lower])(rng.choice([*OPERATIONS.values()])),
                    "permissionType": rng.choice(["Allow", "Deny", "ALLOW", "deny"]),
                }
                for _ in range(rng.randint(0, 3))
            ]
            store = "/kafka-acl" if pattern == 3 else "/kafka-acl-extended/prefixed"
            type_name = rng.choice([str] * 9 + [str.upper])(RESOURCE_TYPES[resource_type])
            znodes[f"{store}/{type_name}/{name.replace('/', '')}"] = self._json({"version": 1, "acls": acls})
        return znodes

    def _token_znode(self):
        owner, requester, renewer = (self._element(f"User:{user}") for user in self._rng.sample(self.users, 3))
        token = {
            "version": self._rng.choice([1, 2, 3]),
            "owner": owner,
            "tokenRequester": requester,
            "renewers": [renewer],
            "issueTimestamp": self._integer(64),
            "maxTimestamp": self._integer(64),
            "expiryTimestamp": self._integer(64),
            "tokenId": "token0",
        }
        return {"/delegation_token/tokens/token0": self._json(token)}

    # -- changes -------------------------------------------------------------------------------------------------

    def change(self, image):
        """Return a record that a controller with this image would accept."""
        kinds = [self._set_quota] * 3 + [self._set_credential, self._set_config, self._set_config, self._add_acl]
        return self._rng.choice([*kinds, self._set_token, self._remove, self._remove])(image)

    def _set_quota(self, image):
        entity, key = self._entity()
        value = self._double()
        if QUOTA_BITS[key] and not math.isnan(value):
            value = float(self._rate(entity, key))
        return ClientQuotaRecord([EntityData(*part) for part in entity], key, value)

    def _set_credential(self, image):
        rng = self._rng
        keys = (rng.randbytes(rng.randint(1, 64)) for _ in range(3))
        return UserScramCredentialRecord(rng.choice(self.users), rng.choice([1, 2]), *keys, rng.randint(4096, 16384))

    def _set_config(self, image):
        if self._rng.random() < 0.4:
            return ConfigRecord(TOPIC, self._rng.choice(sorted(image.topics_by_name)), *self._topic_config())
        name = self._rng.choice(["1", "1", ""])
        return ConfigRecord(BROKER, name, *self._broker_config(name))

    def _add_acl(self, image):
        rng = self._rng
        principal = f"{rng.choice(['User', 'Group', ''])}:{self._name()}"
        operation, permission = rng.choice([*OPERATIONS]), rng.choice([2, 3])
        return AccessControlEntryRecord(
            rng.randbytes(16), *rng.choice(self._resources), principal, self._name(), operation, permission
        )

    def _set_token(self, image):
        owner, requester, renewer = (f"User:{user}" for user in self._rng.sample(self.users, 3))
        times = (self._integer(64) for _ in range(3))
        return DelegationTokenRecord(owner, requester, [renewer], *times, f"token{self._rng.randint(0, 2)}")

    def _remove(self, image):
        removals = [
            *(
                ClientQuotaRecord([EntityData(*part) for part in entity], key, remove=True)
                for entity, quotas in image.client_quotas.items()
                for key in quotas
            ),
            *(RemoveUserScramCredentialRecord(key.user, key.mechanism) for key in image.scram),
            *(ConfigRecord(*resource, key, None) for resource, configs in image.configs.items() for key in configs),
            *map(RemoveAccessControlEntryRecord, image.acls),
            *map(RemoveDelegationTokenRecord, image.delegation_tokens),
        ]
        return self._rng.choice(removals) if removals else self._set_quota(image)


_PRODUCER_IDS = b'{"version":1,"broker":1,"block_start":"0","block_end":"999"}'
