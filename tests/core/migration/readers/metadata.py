"""Generates random znodes, as Kafka's tools and other programs write them, and random metadata changes."""

import base64
import json

from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from tests.core.migration import small_tree
from tests.core.migration.zk_sides import BROKER, TOPIC, acl, config, quota
from tests.with_kafka.oracle.unusual_metadata import ELEMENTS, MECHANISMS, RESOURCE_TYPES, escaped

from .broker import CONFIG_CHANGES

RATE = "producer_byte_rate"
CLIENT_IDS = ("app", "app:1", "batch job", None)
FOREIGN_CHILD = "owner"
"""The name of a child znode that a third-party program creates under Kafka's znodes."""
READ = {"host": "*", "operation": "Read", "permissionType": "Allow"}


def config_data(values):
    return json.dumps({"version": 1, "config": values})


def credential_text(salt, stored_key, server_key, iterations=4096):
    salt, stored_key, server_key = (base64.b64encode(key).decode() for key in (salt, stored_key, server_key))
    return f"salt={salt},stored_key={stored_key},server_key={server_key},iterations={iterations}"


def values_of_log(image):
    """Return the configs, quotas, credentials and ACLs of `image`, keyed like `Broker.applied`."""
    values = {("topics", name): {} for name in image.topics_by_name}
    for (kind, name), configs in image.configs.items():
        values["topics" if kind == TOPIC else "brokers", name or None] = dict(configs)
    for entity, quotas in image.client_quotas.items():
        subject = tuple(part for kind, name in sorted(entity, reverse=True) for part in (ELEMENTS[kind], name))
        values[subject] = {key: str(int(value)) for key, value in quotas.items()}
    for (mechanism, user), stored in image.scram.items():
        text = credential_text(stored.salt, stored.stored_key, stored.server_key)
        values.setdefault(("credentials", user), {})[MECHANISMS[mechanism]] = text
    for entry in image.acls.values():
        store = "/kafka-acl" if entry.pattern_type == 3 else "/kafka-acl-extended/prefixed"
        path = f"{store}/{RESOURCE_TYPES[entry.resource_type]}/{entry.resource_name}"
        values.setdefault(("acls", path), {})[entry.principal] = "Read"
    return values


class Metadata:
    """Randomly generated cluster metadata with `count` users and `count` topics."""

    def __init__(self, rng, count):
        self._rng = rng
        self.users = [
            rng.choice(["user{}@example.com", "user{}@example.com", "user{}"]).format(n) for n in range(count)
        ]
        self.topics = [f"topic-{n}" for n in range(count)]
        self.first_topic_ids = {name: rng.randbytes(16) for name in self.topics[1:]}
        self._resources = [f"group-{n}" for n in range(1 + count // 10)]

    # -- znodes --------------------------------------------------------------------------------------------------

    def znodes(self):
        """Return the data of the znodes by path, each parent before its children."""
        rng = self._rng
        znodes = {"/controller_epoch": "4", "/brokers/ids/0": "{}", "/brokers/ids/1": "{}"}
        configs = {"brokers/<default>": {"log.retention.ms": "1000"}}
        for name, topic_id in self.first_topic_ids.items():
            znodes[f"/brokers/topics/{name}"] = small_tree.assignment(topic_id, 2)
            znodes |= {f"/brokers/topics/{name}/partitions/{n}/state": small_tree.state() for n in range(2)}
            if rng.random() < 0.3:
                znodes[f"/brokers/topics/{name}/{FOREIGN_CHILD}"] = "payments"
            configs[f"topics/{name}"] = self._topic_config()
        for user in self.users:
            configs |= self._configs_of_user(user)
        for client in CLIENT_IDS:
            configs |= dict.fromkeys((f"clients/{name}" for name in self._spellings(client)), self._rates())
        for entity, values in configs.items():
            znodes[f"/config/{entity}"] = config_data(values)
            if entity.startswith("users/") and rng.random() < 0.2:
                znodes[f"/config/{entity}/{FOREIGN_CHILD}"] = "payments"
        for number, entity in enumerate(rng.sample(list(configs), 3)):
            znodes[f"{CONFIG_CHANGES}/config_change_{number:010}"] = json.dumps({"version": 2, "entity_path": entity})
        for name in self._resources:
            entries = [READ | {"principal": f"User:{user}"} for user in rng.sample(self.users, min(len(self.users), 9))]
            znodes[f"/kafka-acl/Group/{name}"] = json.dumps({"version": 1, "acls": entries})
        return znodes

    def _configs_of_user(self, user):
        rng = self._rng
        values = rng.choice([{}, self._rates()]) | rng.choice([{}, *[self._credentials()] * 4])
        spellings = self._spellings(user)
        configs = {f"users/{name}": values for name in spellings}
        if len(spellings) > 1 and rng.random() < 0.3:
            configs[f"users/{rng.choice(spellings)}"] = {}
        if spellings and rng.random() < 0.5:
            parent, clients = rng.choice(spellings), self._spellings(rng.choice(CLIENT_IDS))
            configs |= dict.fromkeys((f"users/{parent}/clients/{name}" for name in clients), self._rates())
        return configs

    def _spellings(self, name):
        if name is None:
            return ["<default>"]
        return sorted(set(self._rng.choice([[name], [name], [name], [escaped(name)], [name, escaped(name)], []])))

    def _rates(self):
        return {RATE: str(self._rng.randint(1, 10**6))}

    def _credentials(self):
        return {MECHANISMS[1]: credential_text(*(self._rng.randbytes(8) for _ in range(3)))}

    def _topic_config(self):
        return self._rng.choice([{}, {"cleanup.policy": "compact"}, {"retention.ms": str(self._rng.randint(1, 10**6))}])

    # -- changes -------------------------------------------------------------------------------------------------

    def changes(self, image):
        """Yield the record batches of one random kind of change, applied to one or many entities."""
        rng = self._rng
        kind, names = rng.choice(
            [
                *[(self._replace_topic, self.topics)] * 3,
                (self._configure_topic, self.topics),
                *[(self._change_credential, self.users)] * 2,
                *[(self._change_quota, self.users)] * 3,
                (self._change_acl, self._resources),
                (self._configure_broker, ["", "1"]),
            ]
        )
        chosen = rng.sample(names, rng.choice([1, 1, 1, rng.randint(1, len(names))]))
        yield from kind(image, chosen)

    def _replace_topic(self, image, names):
        rng = self._rng
        yield [RemoveTopicRecord(image.topics_by_name[name].id) for name in names if name in image.topics_by_name]
        records = []
        for name in names if rng.random() < 0.8 else ():
            topic_id = rng.randbytes(16)
            records.append(TopicRecord(name=name, topic_id=topic_id))
            records += (config(TOPIC, name, *entry) for entry in self._topic_config().items())
            records += (small_tree.partition(topic_id, number) for number in range(rng.choice([1, 1, 4])))
        yield records

    def _configure_topic(self, image, names):
        yield [config(TOPIC, name, "retention.ms", self._value()) for name in names if name in image.topics_by_name]

    def _configure_broker(self, _image, names):
        yield [config(BROKER, name, "log.retention.ms", self._value()) for name in names]

    def _value(self):
        return self._rng.choice([None, str(self._rng.randint(1, 10**6))])

    def _change_credential(self, image, users):
        rng = self._rng
        if rng.random() < 0.4:
            yield [RemoveUserScramCredentialRecord(user, 1) for user in users if (1, user) in image.scram]
        else:
            yield [UserScramCredentialRecord(user, 1, *(rng.randbytes(8) for _ in range(3)), 4096) for user in users]

    def _change_quota(self, image, users):
        rng, records = self._rng, []
        for user in users:
            of_user, of_client = {"user": user}, {"client-id": rng.choice(CLIENT_IDS)}
            entity = rng.choice([of_user, of_client, of_user | of_client])
            records.append(quota(RATE, float(rng.randint(1, 10**6)), entity, remove=rng.random() < 0.4))
        yield records

    def _change_acl(self, image, names):
        rng = self._rng
        if rng.random() < 0.5:
            held = [acl_id for acl_id, each in image.acls.items() if each.resource_name in names]
            yield [RemoveAccessControlEntryRecord(acl_id) for acl_id in held[rng.choice([0, 0, 1]) :]]
            return
        records = [acl(0, name, f"User:{rng.getrandbits(64)}", rng.choice([3, 4]), type_=3) for name in names]
        for record in records:
            record.id = rng.randbytes(16)
        yield records
