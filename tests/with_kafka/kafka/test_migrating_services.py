"""The services that fail a chaos run with a simulated migration also break on real brokers."""

import os
import subprocess
from contextlib import ExitStack

import pytest

from pykraft.testing import kafka_migration
from tests.chaos.migrating.runs import command_of
from tests.support.waiting import until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]
WAIT_S = 120


def test_the_faulty_services_break_in_the_same_stages_on_real_brokers(tmp_path, kafka_class_path):
    with ExitStack() as stack:
        options = {"brokers": 3, "topics": {"orders": 3, "invoices": 3}, "like_kafka": False}
        m = stack.enter_context(kafka_migration(tmp_path / "cluster", **options))
        addresses = {"KAFKA_BOOTSTRAP_SERVERS": m.bootstrap_servers, "KAFKA_ZOOKEEPER_CONNECT": m.zookeeper.address}

        def start(kind):
            errors = stack.enter_context((tmp_path / kind).open("w"))
            environment = os.environ | addresses | {"TOPIC_WAIT_S": "15"}
            process = stack.enter_context(subprocess.Popen(command_of(kind, tmp_path), env=environment, stderr=errors))
            stack.callback(process.kill)
            return process

        def errors_of(kind):
            return (tmp_path / kind).read_text()

        def restart_finder(old=None):
            """Restart the service that reads /brokers/ids, and wait until it has found brokers or has given up."""
            if old is not None:
                old.terminate()
                assert old.wait(WAIT_S) == 0
            new = start("brokers-from-zookeeper")
            until(lambda: "brokers" in errors_of("brokers-from-zookeeper"), deadline_s=WAIT_S)
            return new

        correct, creator, _ = map(start, ("correct", "topics-through-zookeeper", "no-retries"))
        finder = restart_finder()
        until(lambda: f"tenant-{creator.pid}-3" in m.zookeeper.get_children("/brokers/topics"), deadline_s=WAIT_S)
        m.advance("quorum")
        finder = restart_finder(finder)
        assert (creator.poll(), errors_of("no-retries")) == (None, "")

        # A topic that it wrote during the takeover would have no id, and would block the copy.
        creator.kill()
        m.advance("dual-write")
        creator = start("topics-through-zookeeper")
        finder = restart_finder(finder)
        assert creator.wait(WAIT_S) == 1
        assert "has not appeared" in errors_of("topics-through-zookeeper")

        m.advance("kraft-brokers", accept=[f"zookeeper-lacks:tenant-{creator.pid}-0"])  # It has left those znodes.
        assert restart_finder(finder).wait(WAIT_S) == 1
        assert "/brokers/ids has no brokers" in errors_of("brokers-from-zookeeper")
        assert "not sent" in errors_of("no-retries")
        assert correct.poll() is None, errors_of("correct")
