"""Builds sample `Observation`s, the snapshots of a cluster's behaviour that are compared during a migration."""

import copy

from pykraft.toolkit.migration.behaviour.observation import EndOffsets, Observation
from pykraft.toolkit.migration.behaviour.stored import IN_LOG, Stored
from pykraft.toolkit.migration.settings.setting_readers import ACL_AUTHORIZER

_BROKER = {
    "num.partitions": "4",
    "delete.topic.enable": "false",
    "authorizer.class.name": ACL_AUTHORIZER,
    "zookeeper.connect": "zk:2181",
    "log.retention.hours": "72",
    "ssl.keystore.password": "[hidden]",
    "control.plane.listener.name": "CP",
    "listener.name.cp.ssl.keystore.location": "/keys/cp.p12",
}
_FACTS = {
    "address": {"1": {"EXTERNAL": "SSL://b1:9093", "rack": "a"}},
    "topic": {"orders": {"id": "AAA", "partitions": "2"}},
    "replicas": {"orders": {"0": "1,2", "1": "2,1"}},
    "topic-config": {"orders": {"retention.ms": "1000"}},
    "topic-default": {"min.insync.replicas": {"": "2"}},
    "broker-config": {"1": _BROKER, "2": _BROKER | {"num.partitions": "6"}},
    "acl": {"TOPIC:LITERAL:orders": {"User:eve:DENY:READ": "present"}},
    "quota": {"user=ann": {"producer_byte_rate": "100"}},
    "scram": {"ann": {"SCRAM-SHA-256": "4096 iterations"}},
    "response": {"CreateTopics with defaults": {"": "partitions=4, replicas=3"}},
}


def stored(*changes, dynamic=None) -> Stored:
    """Return a store with the metadata of `observation(*changes)`."""
    facts = observation(*changes).facts
    return Stored(IN_LOG, {each: facts[each] for each in ("topic", "replicas", "acl", "quota", "scram")}, dynamic or {})


def observation(*changes: tuple[str, str, str | None, str | None], offsets=(10, 20), topic_id="AAA") -> Observation:
    """Return a sample `Observation` of a cluster, with `changes` applied to its facts.

    Each change (aspect, subject, key, value) sets `facts[aspect][subject][key]`. A value of None removes the key, and a
    key of None removes the subject.
    """
    facts = copy.deepcopy(_FACTS)
    for aspect, subject, key, value in changes:
        if key is None:
            del facts[aspect][subject]
        elif value is None:
            del facts[aspect][subject][key]
        else:
            facts.setdefault(aspect, {}).setdefault(subject, {})[key] = value
    return Observation(listener="EXTERNAL", facts=facts, end_offsets={"orders": EndOffsets(topic_id, list(offsets))})
