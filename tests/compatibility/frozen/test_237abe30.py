"""A user's tests for 0.6.0. Never edit this file."""

import subprocess
import sys

import pytest

from pykraft.testing import controller
from tests.security.kdc import needs_kdc, running_kdc, with_keytab


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})
def test_a_tests_own_faults_need_no_accept(kafka_migration):
    m = kafka_migration
    m.controller.on("UpdateMetadata", error="CLUSTER_AUTHORIZATION_FAILED", times=None)
    m.advance("dual-write")
    m.controllers.kill()
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


@pytest.mark.integration
@needs_kdc
def test_a_listener_accepts_kerberos(tmp_path):
    with running_kdc(tmp_path) as kdc:
        service, user = (with_keytab(name, kdc.add(name)) for name in ("kafka/localhost", "ann"))
        client = tmp_path / "client.properties"
        client.write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\nsasl.jaas.config={user}\n"
        )
        settings = {
            "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": "GSSAPI",
            "listener.name.controller.gssapi.sasl.jaas.config": service,
        }
        with controller(**settings) as c:
            target = ["--bootstrap-controller", c.address, "--command-config", client]
            command = [sys.executable, "-m", "pykraft", "log", "fetch", *target, "--to", tmp_path / "log"]
            subprocess.run(command, check=True)
            assert c.requests("Fetch")
