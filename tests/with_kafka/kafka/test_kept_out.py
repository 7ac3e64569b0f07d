"""A user whom a real broker denies stays denied while an operator follows docs/migration-manual.md.

The broker has an authorizer and no ACL, so that it admits only its super users.
"""

import json
import re
import shlex

from pykraft.config.properties import Properties
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import scram_client
from pykraft.lab.ports import HOST, free_port
from pykraft.testing.migration.nodes import edit_config
from tests.docs.checkout import blocks
from tests.support.command import started
from tests.support.in_process import run
from tests.support.waiting import until

PAGE = "migration-manual.md"
DEADLINE_S = 120
AUTHORIZER = "authorizer.class.name"
ATTEMPTS = {
    "delete_topics": {"names": ["orders"]},
    "create_topics": {"topics": [{"name": "own", "partitions": 1, "replication_factor": 1}]},
    "create_acls": {"acls": [["TOPIC", "orders", "LITERAL", "User:guest", "*", "ALL", "ALLOW"]]},
}


class Manual:
    """The page's files and commands, with the addresses of a lab."""

    def __init__(self, zookeeper):
        addresses = {"zk:2181": zookeeper, "c:9093": f"{HOST}:{free_port()}"}
        self._blocks = [
            (block.language, re.sub("|".join(addresses), lambda found: addresses[found[0]], block.text))
            for block in blocks(PAGE)
        ]
        self.controller_file, self.migration_settings, *_ = (
            text for kind, text in self._blocks if kind == "properties"
        )

    def command(self, beginning):
        lines = (line for kind, text in self._blocks if kind == "sh" for line in text.splitlines())
        return shlex.split(next(line for line in lines if line.startswith(f"pykraft {beginning}")))[1:]


def denied_count(guest):
    count = 0
    for operation, arguments in ATTEMPTS.items():
        try:
            guest.call(operation, **arguments)
        except AdminError as error:
            count += error.error.endswith("AUTHORIZATION_FAILED")
    return count


def test_a_denied_user_stays_denied_through_the_steps_of_the_manual(tmp_path, monkeypatch, kafka_class_path):
    monkeypatch.chdir(tmp_path)
    with Lab(tmp_path / "lab", sasl=True) as lab:
        zookeeper = lab.zookeeper()
        broker = lab.zk_broker(0, zookeeper.address, extra={"allow.everyone.if.no.acl.found": None})
        manual, broker_file = Manual(zookeeper.address), broker.folder / "server.properties"
        with AdminShell(lab.folder, broker.address) as admin:
            admin.call("create_topics", topics=[{"name": "orders", "partitions": 1, "replication_factor": 1}])
            admin.call("alter_scram", entries=[{"user": "guest", "mechanism": "SCRAM-SHA-256", "password": "guest"}])
        login = scram_client("guest", "guest")
        with AdminShell(lab.folder, f"{HOST}:{broker.sasl_port}", config=login, name="guest") as guest:
            until(lambda: denied_count(guest) == len(ATTEMPTS), "the broker denies the guest", deadline_s=DEADLINE_S)

            # The operator leaves out the preflight.
            controller_file = tmp_path / "controller.properties"
            controller_file.write_text(manual.controller_file)
            status = manual.command("migration status")
            with started(*manual.command("controller")) as controller:
                assert controller.ready
                broker.stop()
                edit_config(broker_file, dict(Properties(manual.migration_settings)))
                broker.start()
                until(lambda: AUTHORIZER in run(*status).output, "the status names the setting", deadline_s=DEADLINE_S)
                assert denied_count(guest) == len(ATTEMPTS)
                assert (run(*status).code, AUTHORIZER in controller.stderr) == (1, True)
                assert "migration" not in zookeeper.get_children("/")

            # The operator adds each setting that the preflight names.
            preflight = [str(broker_file) if "*" in word else word for word in manual.command("migration preflight")]
            for finding in json.loads(run(*preflight, "--json").output)["findings"]:
                if finding["code"] == "controller-setting":
                    value = re.match(r"is (\S+) on the brokers", finding["problem"])[1]
                    value = Properties.read(broker_file)[finding["subject"]] if value == "[hidden]" else value
                    edit_config(controller_file, {finding["subject"]: value})
            with started(*manual.command("controller")):
                assert run(*manual.command("migration wait")).code == 0
                assert denied_count(guest) == len(ATTEMPTS)
                # The copy does not wait for the broker's unfencing, and a fenced broker blocks the status.
                until(lambda: run(*status).code == 0, "the migration is on track", deadline_s=DEADLINE_S)
        assert "orders" in zookeeper.get_children("/brokers/topics")
