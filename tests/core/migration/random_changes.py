"""Generates random metadata records that are valid for a given image, for testing dual write."""

from random import Random
from typing import Any

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord

from .zk_sides import BROKER, TOPIC, Entity, acl, config, quota, scram


def random_change(image: MetadataImage, rng: Random) -> Any:
    """Return a random record that is valid for `image`, or None if the chosen kind of change is impossible."""
    kind = rng.choice(("topic", "remove", "partition", "change", "change", "config", "quota", "scram", "acl", "token"))
    topics = sorted(image.topics_by_id)
    if kind == "topic":
        name = f"t{rng.randrange(5)}"
        return None if name in image.topics_by_name else TopicRecord(name=name, topic_id=rng.randbytes(16))
    if kind == "config":
        type_, name = rng.choice([(BROKER, "0"), (BROKER, ""), *((TOPIC, name) for name in image.topics_by_name)])
        return config(type_, name, rng.choice("ab"), rng.choice(["1", "2", None]))
    if kind == "quota":
        entities: list[Entity] = [{"user": "u"}, {"user": None}, {"client-id": "c"}, {"user": "u", "client-id": "c"}]
        entity = rng.choice(entities)
        return quota("producer_byte_rate", rng.randrange(3), entity, remove=rng.random() < 0.4)
    if kind == "scram":
        present = [key for key in image.scram if rng.random() < 0.5]
        return (
            RemoveUserScramCredentialRecord(name=present[0].user, mechanism=present[0].mechanism)
            if present
            else scram(rng.choice("uv"), rng.choice((1, 2)))
        )
    if kind == "acl":
        present_acls = [id_ for id_ in image.acls if rng.random() < 0.3]
        if present_acls:
            return RemoveAccessControlEntryRecord(id=present_acls[0])
        principal = rng.choice(("User:a", "User:b"))
        return acl(rng.randrange(100, 110), rng.choice("xy"), principal, rng.choice((3, 4)))
    if kind == "token":
        return (
            RemoveDelegationTokenRecord(token_id="k")
            if rng.random() < 0.5
            else DelegationTokenRecord(owner="User:o", requester="User:o", token_id="k", max_timestamp=rng.randrange(9))
        )
    if not topics:
        return None
    chosen = image.topics_by_id[rng.choice(topics)]
    if kind == "remove":
        return RemoveTopicRecord(topic_id=chosen.id)
    if kind == "partition" or not chosen.partitions:
        return PartitionRecord(
            topic_id=chosen.id,
            partition_id=len(chosen.partitions),
            replicas=[0, 1],
            isr=[0, 1],
            leader=0,
            leader_epoch=0,
            partition_epoch=0,
        )
    number = rng.choice(sorted(chosen.partitions))
    replicas = rng.choice((None, [0, 1], [1, 2]))
    return PartitionChangeRecord(
        topic_id=chosen.id,
        partition_id=number,
        replicas=replicas,
        isr=rng.choice((None, [0], [1, 0])),
        leader=rng.choice((-2, -1, 0, 1)),
    )
