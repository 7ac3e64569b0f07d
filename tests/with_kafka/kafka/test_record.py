"""`pykraft record` captures a real broker's traffic with Kafka's controller, and pykraft gives the same responses."""

import json
import subprocess
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from pykraft.journal.file import read_journal
from pykraft.journal.request import Request
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.process import Process
from tests.support.command import PYKRAFT

CONTROLLER_ID: Final = 3000
PASSWORD: Final = "correct horse"
EXPLAINED: Final[dict[str, str]] = {}
"""The APIs to which pykraft intentionally responds differently from Kafka, each with an explanation."""


def administer(shell: AdminShell) -> None:
    """Make one metadata change of each kind through the admin client."""
    topic = {"type": "topic", "name": "orders"}
    shell.call("create_topics", topics=[{"name": "orders", "partitions": 2, "replication_factor": 1}])
    with suppress(AdminError):
        shell.call("create_topics", topics=[{"name": "orders", "partitions": 2, "replication_factor": 1}])
    shell.call("create_partitions", name="orders", count=3)
    shell.call("alter_configs", resources=[topic | {"set": {"retention.ms": "123456"}}])
    shell.call(
        "alter_configs",
        resources=[{"type": "broker", "name": "1", "set": {"listener.name.plaintext.ssl.key.password": PASSWORD}}],
    )
    shell.call("alter_quotas", entries=[{"entity": {"user": "alice"}, "set": {"producer_byte_rate": 1000.0}}])
    shell.call("alter_scram", entries=[{"user": "alice", "mechanism": "SCRAM-SHA-256", "password": PASSWORD}])
    acl = ["TOPIC", "orders", "LITERAL", "User:alice", "*", "READ", "ALLOW"]
    shell.call("create_acls", acls=[acl])
    shell.call("delete_acls", acls=[acl])
    shell.call("delete_topics", names=["orders"])


def record(folder: Path, lab: Lab) -> Path:
    """Record a broker's traffic with Kafka's controller from start to shutdown, and return the journal's path."""
    journal, cluster_id = folder / "kafka.journal", new_cluster_id()
    controller = lab.kraft_controller(CONTROLLER_ID, cluster_id)
    port = free_port()
    command = [*PYKRAFT, "record", "--listen", f"{HOST}:{port}", "--to", controller.address, "--journal", str(journal)]
    proxy = Process("record", command, folder)
    lab.own(proxy)
    proxy.start()
    proxy.wait_port(port)
    broker = lab.kraft_broker(1, cluster_id, f"{CONTROLLER_ID}@{HOST}:{port}")
    with AdminShell(folder, broker.address) as shell:
        administer(shell)
    broker.stop()
    assert proxy.stop() == 0
    return journal


def test_a_journal_recorded_from_kafkas_controller_gets_the_same_responses_from_pykraft(
    tmp_path: Path, lab: Lab
) -> None:
    journal = record(tmp_path, lab)
    lab.close()
    with journal.open("rb") as stream:
        requests: list[Request] = list(read_journal(stream, str(journal)))
    for request in requests:
        assert request.message is not None
        assert request.response is not None or request.unanswered == "cancelled"
    apis = Counter(request.api for request in requests)
    assert apis["CreateTopics"] == 2
    assert {"AlterUserScramCredentials", "IncrementalAlterConfigs", "CreateAcls", "DeleteTopics"} <= apis.keys()
    # The broker stayed with the proxy until its end.
    *_, last = (request for request in requests if request.api == "BrokerHeartbeat")
    assert last.message.want_shut_down
    assert PASSWORD.encode() not in b"".join(each.sent.frame + (each.answer or b"") for each in requests)

    with Lab(tmp_path / "own") as own:
        controller = own.pykraft(CONTROLLER_ID)
        command = [*PYKRAFT, "journal", "replay", "--json", "--to", controller.address, str(journal)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.stderr == ""
    *found, summary = [json.loads(line) for line in done.stdout.splitlines()]
    different: list[Any] = [each for each in found if each["api"] not in EXPLAINED]
    assert not different
    assert summary["sent"] >= len(requests) - apis["FetchSnapshot"]
