"""Compares the migration preflight's findings with how Kafka 3.9.1's controller reads a real ZooKeeper.

Each JSON field of the znodes in COPIED is set to each of VALUES in turn. Each of NAMES is also tried as the name of a
broker registration znode, and of a config znode for a broker, user, client id or IP address.
"""

import json

import pytest
import trio

from pykraft.client import zk_connection
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.server.migration.skipped_znodes import is_skipped_by_kafka
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.toolkit.migration.progress import zk_survey
from pykraft.zookeeper.dump import ZnodeDump
from tests.with_kafka.oracle.copy_oracle import TICK_MS, copy_oracle

pytestmark = pytest.mark.nightly

CHROOT = "/copied"
SCRAM = "salt=AA==,stored_key=AA==,server_key=AA==,iterations="
ACL = {"principal": "User:a", "permissionType": "Allow", "operation": "Read", "host": "*"}
QUOTA = {"version": 1, "config": {"producer_byte_rate": "1024"}}
HEALTHY = {
    "/cluster/id": {"version": "1", "id": "R0VORVJBVEVELUNMVVNURQ"},
    "/controller": {"version": 2, "brokerid": 1, "timestamp": "1", "kraftControllerEpoch": -1},
    "/controller_epoch": 7,
    "/brokers/ids/1": {"version": 5},
}
COPIED = {
    "/brokers/topics/t": {
        "version": 3,
        "topic_id": "T1JERVJTLVRPUElDLUlEMQ",
        "partitions": {"0": [1]},
        "adding_replicas": {},
    },
    "/brokers/topics/t/partitions/0/state": {
        "version": 1,
        "controller_epoch": 7,
        "leader": 1,
        "leader_epoch": 3,
        "isr": [1],
        "leader_recovery_state": 0,
    },
    "/config/topics/t": {"version": 1, "config": {"retention.ms": "1"}},
    "/config/brokers/1": {"version": 1, "config": {"num.io.threads": "9"}},
    "/config/users/ann": {"version": 1, "config": {"consumer_byte_rate": "1", "SCRAM-SHA-256": f"{SCRAM}4096"}},
    "/config/users/ann/clients/app": QUOTA,
    "/latest_producer_id_block": {"version": 1, "broker": 1, "block_start": "0", "block_end": "999"},
    "/kafka-acl/Topic/t": {"version": 1, "acls": [ACL]},
    "/delegation_token/tokens/id": {
        "version": 3,
        "owner": "User%3Aa",
        "tokenRequester": "User%3Aa",
        "renewers": ["User%3Ab"],
        "tokenId": "id",
        "issueTimestamp": 1,
        "maxTimestamp": 2,
        "expiryTimestamp": 2,
    },
}
ABSENT = object()
VALUES = (ABSENT, None, 2, -2, 2**31, 2**63, 1.5, "7", "4294967296", "\xa07", "User%3", [], f"{SCRAM}4_096")
NAMES = ("7", "+7", "-1", "2147483648", "broker07", "<default>", "100%", "a%2Fb", "a%zz", "a b")
PARENTS = ("/config/brokers", "/config/users", "/config/clients", "/config/ips", "/config/users/ann/clients")
NOT_ABOUT_THE_COPY = (Code.BROKER_WITH_REPLICAS_MISSING, Code.UNREADABLE_CONFIG)


def mutations(value):
    """Yield a JSON value with one field, at any depth, replaced or removed."""
    for key in value if isinstance(value, dict) else range(len(value)) if isinstance(value, list) else ():
        for new in (*VALUES, *mutations(value[key])):
            changed = value.copy()
            if new is ABSENT:
                del changed[key]
            else:
                changed[key] = new
            yield changed


def cases():
    yield from ((path, changed) for path, value in COPIED.items() for changed in mutations(value))
    yield from ((f"{parent}/{name}", value) for parent in PARENTS for name in NAMES for value in (QUOTA, {}))
    yield from ((f"/brokers/ids/{name}", {"version": 5}) for name in NAMES)


@pytest.fixture(scope="module")
def kafka(tmp_path_factory):
    with copy_oracle(tmp_path_factory.mktemp("zookeeper")) as started:
        yield started


def blockers_in(znodes):
    """Return the blockers about the copy. A value on which only a starting broker fails does not stop the copy."""
    tree = {path: ZnodeDump(json.dumps(value).encode(), 0, False) for path, value in znodes.items()}
    found = blockers(check_zookeeper(Survey(tree=tree))[0])
    return [finding for finding in found if finding.code not in NOT_ABOUT_THE_COPY]


def is_unusable(record):
    """Whether Kafka has copied an ACL with an UNKNOWN part, or a partition without replicas."""
    if isinstance(record, AccessControlEntryRecord):
        return not (record.operation and record.permission_type)
    return isinstance(record, PartitionRecord) and not record.replicas


def test_a_znode_is_a_blocker_if_and_only_if_kafkas_copy_fails_or_is_wrong(kafka):
    kafka.call("load", CHROOT, znodes={path: json.dumps(value).encode() for path, value in (HEALTHY | COPIED).items()})
    assert (kafka.copy(CHROOT)[1], blockers_in(HEALTHY | COPIED)) == ("", [])
    failed, wrong = 0, []
    for path, value in cases():
        found = blockers_in(HEALTHY | COPIED | {path: value})
        data = json.dumps(value).encode()
        records, failure = kafka.copy(CHROOT, path=path, data=data)
        failed += bool(failure)
        is_harmed = is_skipped_by_kafka(path, data) or any(is_unusable(record) for record, _ in records)
        if bool(failure or is_harmed) is not bool(found):
            wrong.append(f"{path} {json.dumps(value)}: {failure or found[0].problem}")
    assert not wrong, "\n".join(wrong)
    assert failed > 30


def test_granted_sessions_returns_the_session_timeouts_that_zookeeper_negotiates(kafka):
    files = [{"zookeeper.session.timeout.ms": "90000"}, {"zookeeper.session.timeout.ms": "7000"}, {}]

    async def granted():
        async with zk_connection.zookeeper(kafka.address) as port:
            return await zk_survey.granted_sessions(port, files)

    assert trio.run(granted) == {90_000: 20 * TICK_MS, 7_000: 7_000, 18_000: 18_000}
