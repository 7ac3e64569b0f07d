"""Each row of the guide's table of what a migration changes for tools holds, in a simulation and on Apache Kafka."""

import json
from contextlib import closing
from pathlib import Path

import pytest

from pykraft import testing
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages import create_topics_request as create
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from tests.support.waiting import until
from tests.testing.migration.tool_stories import WAIT_MS, Tool
from tests.testing.migration.twins import QUICK, TIMEOUT_S

GUIDE = Path(__file__).parents[3] / "docs/migration-testing.md"


def result(tool, request, version):
    return "".join({*tool.send(request, version)}) or "works"


def new_topic(name, *replicas):
    topic = create.CreatableTopic(name, -1, -1, [create.CreatableReplicaAssignment(0, [*replicas])])
    return create.CreateTopicsRequestData([topic], WAIT_MS), 7


def lists(tool, name):
    return all((name, 0) in tool.described(each)["partitions"] for each in tool.m.brokers)


def marker(tool, stage):
    """ZooKeeper's controller works in order, so it has seen the marker once a later topic has a leader."""
    marked, later = f"marked-{stage}", f"later-{stage}"
    assert tool.send(*new_topic(marked, 1)) == []
    until(lambda: lists(tool, marked), "the brokers have the topic", deadline_s=TIMEOUT_S)
    tool.zk.create(f"/admin/delete_topics/{marked}")
    assert tool.send(*new_topic(later, 1)) == []
    until(lambda: lists(tool, later), "the brokers have the later topic", deadline_s=TIMEOUT_S)
    if not lists(tool, marked):
        return "works"
    tool.zk.delete(f"/admin/delete_topics/{marked}")
    return "is ignored"


def controller_znode(tool, _):
    holder = json.loads(tool.zk.get("/controller")[0])["brokerid"]
    return "a broker" if holder in (1, 2) else {3000: "a KRaft controller"}[holder]


def broker_znodes(tool, _):
    return {2: "the brokers", 0: "none"}[len(tool.zk.get_children("/brokers/ids"))]


def both_mechanisms(tool, _):
    changes = [scram.ScramCredentialUpsertion("u", each, 4096, b"salt", bytes(32)) for each in (1, 2)]
    return result(tool, scram.AlterUserScramCredentialsRequestData(upsertions=changes), 0)


def zero_quota(tool, _):
    entry = quotas.EntryData([quotas.EntityData("client-id", "c")], [quotas.OpData("producer_byte_rate", 0.0)])
    return result(tool, quotas.AlterClientQuotasRequestData([entry]), 1)


def many_partitions(tool, _):
    return result(tool, create.CreateTopicsRequestData([create.CreatableTopic("large", 10_001, 1)], WAIT_MS, True), 7)


def unknown_broker(tool, _):
    request, version = new_topic("elsewhere", 1, 9)
    request.validate_only = True
    return result(tool, request, version)


def repeated_deletion(tool, stage):
    name = f"twice-{stage}"
    assert tool.send(*new_topic(name, 1)) == []
    request = DeleteTopicsRequestData(topic_names=[name, name], timeout_ms=WAIT_MS)
    return result(tool, request, 5)


ROWS = {
    "A tool writes a znode, such as a deletion marker": marker,
    "`/controller` names": controller_znode,
    "`/brokers/ids` lists": broker_znodes,
    "One request sets both SCRAM mechanisms of a user": both_mechanisms,
    "A quota is set to 0": zero_quota,
    "One request creates more than 10,000 partitions": many_partitions,
    "A new topic's assignment names an unknown broker": unknown_broker,
    "DeleteTopics names a topic twice": repeated_deletion,
}


def guides_table():
    section = GUIDE.read_text().partition("## What a migration changes for tools")[2].partition("\n## ")[0]
    rows = [[cell.strip() for cell in line.split("|")[1:-1]] for line in section.splitlines() if line.startswith("|")]
    return {
        what: [before, during, during if after == "the same" else after] for what, before, during, after in rows[2:]
    }


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"simulated": True, "like_kafka": True}, marks=pytest.mark.integration, id="simulated"),
        pytest.param({"controller": "kafka"}, marks=[pytest.mark.kafka, pytest.mark.nightly], id="kafka"),
    ],
)
def test_each_row_of_the_guides_table_holds(tmp_path, options):
    seen = {what: [] for what in ROWS}
    with testing.kafka_migration(tmp_path, **options, **QUICK) as m, closing(Tool(m)) as tool:
        for stage in "quorum", "dual-write", "kraft-brokers":
            m.advance(stage, accept=["no-spare-replica"])
            for what, probe in ROWS.items():
                seen[what].append(probe(tool, stage))
    assert seen == guides_table()
