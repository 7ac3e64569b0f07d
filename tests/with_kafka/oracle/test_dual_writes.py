"""Compares pykraft's metadata copy, dual write and full sync with Kafka 3.9.1's, using a real ZooKeeper.

Both controllers start from the same generated znodes and get the same records. Kafka's broker startup classes then read
both results, in several orders. Any difference must be explained by a known Kafka problem, and pykraft's result must
match the metadata log.
"""

import base64
import math
from ipaddress import ip_address
from random import Random
from urllib.parse import unquote

import msgspec
import pytest
import trio

from pykraft.client import zk_connection
from pykraft.client.zk_reader import read_contents
from pykraft.core.controller.migration_differences import Difference
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.entity_znodes import other_spellings
from pykraft.core.migration.passwords import password_encoder
from pykraft.core.migration.states import EMPTY
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.core.migration.zk_records import other_records, topic_records
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.server.migration.fenced_writes import MigrationZooKeeper
from pykraft.server.migration.jobs import check_copy
from pykraft.toolkit.migration.comparison import zk_comparison
from pykraft.zookeeper.znodes import ZnodeError
from tests.support.profile import seeds
from tests.with_kafka.oracle.copy_oracle import copy_oracle
from tests.with_kafka.oracle.unusual_metadata import ELEMENTS, MECHANISMS, QUOTA_BITS, Generator, escaped

KAFKA, PYKRAFT = "/kafka", "/pykraft"
DUAL_WRITES, MISSED_CHANGES = 20, 6
METADATA_VERSION_3_9 = FeatureLevelRecord("metadata.version", 21)


@pytest.fixture(scope="module")
def oracle(tmp_path_factory):
    with copy_oracle(tmp_path_factory.mktemp("zookeeper")) as started:
        yield started


@pytest.mark.parametrize("seed", seeds(4, nightly=300))
def test_a_broker_reads_the_same_metadata_from_pykrafts_and_kafkas_dual_writes(oracle, seed):
    async def migrate():
        async with (
            zk_connection.zookeeper(oracle.address + PYKRAFT) as port,
            zk_connection.zookeeper(oracle.address + KAFKA) as kafkas_port,
        ):
            return await Migrations(oracle, Generator(seed), port, kafkas_port).unexplained()

    found = trio.run(migrate)
    assert not found, "\n".join(map(ascii, found))


def subject_of(entity):
    """Return a quota entity as the parts of its config path, such as ("users", "ann", "clients", "app")."""
    return tuple(part for kind, name in sorted(entity, reverse=True) for part in (ELEMENTS[kind], name))


def comparable(record):
    """Encode a metadata record for comparison, with the random id of an ACL record set to zero."""
    if hasattr(record, "permission_type"):
        record = msgspec.structs.replace(record, id=bytes(16))
    return encode_record(record, 0)


class Migrations:
    """Runs the same migration with Kafka's classes and with pykraft's, each in its own ZooKeeper chroot."""

    def __init__(self, oracle, generator, port, kafkas_port):
        self.oracle, self.generator, self.port, self.kafkas_port = oracle, generator, port, kafkas_port
        self.passwords = password_encoder(generator.settings["password.encoder.secret"], generator.settings)
        self.planner = ZkPlanner(1, self.passwords)
        self.zookeeper = MigrationZooKeeper(port, lambda: 1)
        self.image = MetadataImage()
        self.state = None
        self.loaded = set()
        self.emptied = set()
        """The entities that have lost their last quota since the last full sync."""

    async def unexplained(self):
        """Run both migrations, and return a line for each difference that no known problem of Kafka's explains."""
        for chroot in KAFKA, PYKRAFT:
            self.oracle.call("reset", chroot, settings=self.generator.settings)
        znodes = self.generator.znodes(lambda password: self.oracle.call("encrypt", KAFKA, password=password))
        for chroot in KAFKA, PYKRAFT:
            self.loaded = set(self.oracle.call("load", chroot, znodes=znodes))
        copied, failure = self.oracle.copy(KAFKA)
        assert not failure
        kafkas_records = [record.message for record in copied]
        try:
            await check_copy(self.port, self.passwords)
        except ZnodeError as refusal:
            if has_two_credentials(kafkas_records):
                return []
            found = [f"only pykraft refuses the copy: {refusal}"]
            await self.commit([METADATA_VERSION_3_9, *kafkas_records], dual=False)
        else:
            found = await self.copy(kafkas_records)
        await self.sync()
        found += await self.compare("after the first sync")
        for _ in range(DUAL_WRITES):
            await self.commit([self.generator.change(self.image)], dual=True)
        found += await self.compare("after dual writes")
        for _ in range(MISSED_CHANGES):
            await self.commit([self.generator.change(self.image)], dual=False)
        await self.sync()
        return found + await self.compare("after a full sync")

    async def copy(self, kafkas_records):
        contents = await read_contents(self.port, self.passwords, strict=True)
        batches = [topic_records(*topic) for topic in contents.topics.items()] + other_records(contents, Random(0))
        records = [record.message for batch in batches for record in batch]
        await self.commit([METADATA_VERSION_3_9, *records], dual=False)
        both = {*map(comparable, records)} & {*map(comparable, kafkas_records)}
        return [
            f"only {side} copies {record}"
            for side, copied in (("pykraft", records), ("Kafka", kafkas_records))
            for record in copied
            if comparable(record) not in both and not is_of_ipv6_scope(record)
        ]

    async def commit(self, records, *, dual):
        for record in records:
            self.image.apply(record, self.image.offset + 1, 1)
        delta = self.image.take_delta()
        self.emptied |= {subject_of(entity) for entity in delta.client_quotas if entity not in self.image.client_quotas}
        self.oracle.call("commit", KAFKA, records=[encode_record(record, 0) for record in records], dual=dual)
        if dual:
            self.state = await self.zookeeper.write(self.planner.delta(self.image, delta), self.state, store=True)

    async def sync(self):
        self.oracle.call("sync", KAFKA)
        self.emptied.clear()
        if self.state is None:
            await self.zookeeper.read_migration_state()
            self.state = await self.zookeeper.claim(EMPTY.with_leader(3000, 1))
        contents = await read_contents(self.port, self.passwords, strict=False)
        self.planner = ZkPlanner(1, self.passwords, spellings=other_spellings(contents.client_entities))
        self.state = await self.zookeeper.write(self.planner.reconcile(self.image, contents), self.state, store=True)

    async def compare(self, stage):
        ours, *other_orders = self.starts(PYKRAFT)
        found = [f"a broker fails at its start: {key}: {ours[key]}" for key in ours if key[0][0] == "failure"]
        found += [f"the order of reading decides {key}" for order in other_orders for key in differing(ours, order)]
        of_clients = {key: value for key, value in ours.items() if key[0][0] in ELEMENTS.values()}
        found += [f"the broker and the log differ in {key}" for key in differing(of_clients, self.facts_of_log())]
        different = {key for kafkas in self.starts(KAFKA) for key in differing(ours, kafkas)}
        found += [f"{key} is {ours.get(key)}, unlike under Kafka" for key in different if not self.problem_of(key[0])]
        found += [f"zk_diff reports {subject} under pykraft" for subject in await self.diff(self.port)]
        reported, wrong = await self.diff(self.kafkas_port), {group(subject) for subject, _ in different}
        found += [f"zk_diff reports {subject} under Kafka, which is right" for subject in reported - wrong]
        found += [f"zk_diff misses {subject} under Kafka" for subject in wrong - reported]
        return [f"{stage}: {line}" for line in found]

    def starts(self, chroot):
        """Return the config values that a starting Kafka broker reads from ZooKeeper under `chroot`.

        The startup is repeated with the znodes read in different orders. Each gives a dict by (entity, key).
        """
        starts = self.oracle.call("start", chroot, users=self.generator.users)
        return [dict(normalized(*fact) for fact in facts) for facts in starts]

    def facts_of_log(self):
        facts = {}
        for entity, quotas in self.image.client_quotas.items():
            subject = subject_of(entity)
            if subject[0] == "ips":
                subject = "ips", self.generator.addresses.get(subject[1])
            for key, value in quotas.items():
                facts[subject, key] = repr(0.0 if QUOTA_BITS[key] and math.isnan(value) else value)
        for (mechanism, user), stored in self.image.scram.items():
            keys = (base64.b64encode(key).decode() for key in (stored.salt, stored.stored_key, stored.server_key))
            text = "salt={},stored_key={},server_key={},iterations={}".format(*keys, stored.iterations)
            facts[("users", user), MECHANISMS[mechanism]] = text
        return facts

    def problem_of(self, subject):
        """Return the known problem of Kafka's controller that explains a difference for a config entity, or None."""
        if group(subject) == ("ips",) and any(":" in name for name in self.generator.addresses):
            return Difference.ESCAPED_ADDRESS
        if subject in self.emptied_subjects() and not (subject[0] == "users" and len(subject) == 2):
            return Difference.LAST_QUOTA
        if subject[-1] in (".", ".."):
            return Difference.LOST_WRITE
        return Difference.OTHER_SPELLING if subject in self.spelled_otherwise() else None

    def emptied_subjects(self):
        addresses = self.generator.addresses
        return {("ips", addresses.get(subject[1])) if subject[0] == "ips" else subject for subject in self.emptied}

    def spelled_otherwise(self):
        """Return the config entities that had a znode whose name is escaped differently than by Kafka's tools."""
        subjects = set()
        for entity, paths in self.generator.spellings.items():
            for path in paths & self.loaded:
                for index, (kind, name) in enumerate(entity):
                    if kind != "ip" and name is not None and path.split("/")[3 + 2 * index] != escaped(name):
                        subjects.add(subject_of(entity[: index + 1]))
        return subjects

    async def diff(self, port):
        """Return the config entities whose znodes are out of date, according to pykraft's comparison with the image."""

        async def read(compare):
            return compare(self.image)

        missing = await zk_comparison.missing_operations(port, read, self.passwords, 0)
        names = (operation.subject.split("/") for operation in missing if operation.ops)
        return {group(tuple(None if name == "<default>" else unquote(name) for name in parts)) for parts in names}


def normalized(subject, key, value):
    if subject[0] == "ips" and subject[1] is not None:
        subject = ["ips", ip_address(subject[1].partition("%")[0])]
    return (tuple(subject), key), repr(float(value)) if key in QUOTA_BITS else value


def differing(facts, others):
    return [key for key in facts.keys() | others.keys() if facts.get(key) != others.get(key)]


def group(subject):
    """Return the key under which a config entity is compared.

    All IP entities share one key, because a broker formats addresses differently from the metadata log.
    """
    is_address = subject[0] == "ips" or (subject[0] == "failure" and subject[1].startswith("ips/"))
    return ("ips",) if is_address else subject


def has_two_credentials(records):
    """Return whether Kafka's copy has two credentials for one user and mechanism (Difference.AMBIGUOUS_ENTITY)."""
    credentials = [record for record in records if isinstance(record, UserScramCredentialRecord)]
    return len({*map(comparable, credentials)}) > len({(record.name, record.mechanism) for record in credentials})


def is_of_ipv6_scope(record):
    """Return whether a quota is for a scoped IPv6 address, whose `%12` Kafka unescapes (Difference.ESCAPED_ADDRESS)."""
    return isinstance(record, ClientQuotaRecord) and (record.entity[0].entity_name or "").endswith(("%12", "\x12"))
