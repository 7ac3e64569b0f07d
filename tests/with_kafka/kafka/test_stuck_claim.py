"""Kafka's controller loses the response to its claim of /controller (KAFKA-21693), and a run repairs that."""

import socket
import threading
from contextlib import contextmanager, suppress

import pytest

from pykraft import testing
from pykraft.common.address import HostPort
from pykraft.lab.ports import HOST
from pykraft.testing.migration.handle import stages_of
from pykraft.testing.migration.nodes import edit_config
from tests.support.in_process import run
from tests.support.waiting import until

DEADLINE_S = 120


@contextmanager
def losing_the_claims_response(zookeeper):
    """Yield the address of a proxy that drops the response to the first claim, and an event that is set then."""
    is_lost = threading.Event()

    def pump(source, target, has_claimed, *, is_request):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                if is_request and b"kraftControllerEpoch" in data and not is_lost.is_set():
                    has_claimed.set()
                if has_claimed.is_set() and not is_request:
                    is_lost.set()
                    break
                target.sendall(data)
        for each in source, target:
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def relay(client):
        with client, socket.create_connection(HostPort.parse(zookeeper)) as server:
            has_claimed = threading.Event()
            back = threading.Thread(target=lambda: pump(server, client, has_claimed, is_request=False), daemon=True)
            back.start()
            pump(client, server, has_claimed, is_request=True)
            back.join()

    def accept(listener):
        with suppress(OSError):
            while True:
                threading.Thread(target=relay, args=[listener.accept()[0]], daemon=True).start()

    with socket.create_server((HOST, 0)) as listener:
        threading.Thread(target=accept, args=[listener], daemon=True).start()
        try:
            yield f"{HOST}:{listener.getsockname()[1]}", is_lost
        finally:
            listener.shutdown(socket.SHUT_RDWR)


@pytest.mark.nightly
@pytest.mark.parametrize("controllers", [1, 3])
def test_a_run_whose_controller_loses_the_response_to_its_claim_reaches_dual_write(tmp_path, controllers):
    options = {"release": "3.9.2", "controller": "kafka", "controllers": controllers, "brokers": 1}
    with (
        testing.kafka_migration(tmp_path, topics={"orders": 1}, **options) as m,
        losing_the_claims_response(m.zookeeper.address) as (proxy, is_lost),
    ):
        stages, lines = stages_of(m), []
        for node_id in stages.nodes.plan.controllers.hosts:
            edit_config(stages.nodes.path(node_id), {"zookeeper.connect": proxy})
        m.advance("quorum")
        m.broker(1).restart("migration", wait=False)
        assert is_lost.wait(DEADLINE_S)
        status = (
            "migration",
            "status",
            "--bootstrap-controller",
            m.controller.address,
            "--zookeeper",
            m.zookeeper.address,
        )
        until(lambda: "KAFKA-21693" in run(*status).output, "the status names the bug", deadline_s=DEADLINE_S)
        assert stages.run("dual-write", lines.append, DEADLINE_S).reached, lines
        m.controller.create_topic("afterwards")
        assert m.zk_diff(timeout_s=DEADLINE_S) == []
        assert run(*status).code == 0
