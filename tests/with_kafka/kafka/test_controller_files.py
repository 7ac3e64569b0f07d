"""A real broker registers with pykraft when pykraft runs on the properties file of a common Kafka distribution.

Every build tests the file with TLS, JKS stores and passwords from a config provider. The nightly run tests all files.
"""

import pytest

from pykraft.lab.ports import free_port
from tests.security.controller_files import SHAPES, running
from tests.support.profile import chosen
from tests.with_kafka.kafka.own_process import DEADLINE_S


@pytest.mark.parametrize("write", chosen(SHAPES[0], nightly=SHAPES[1:]))
def test_a_real_broker_registers_with_a_controller_that_uses_a_kafka_distributions_config(lab, write, tmp_path):
    port, directory = free_port(), tmp_path / "controller-of-file"
    directory.mkdir()
    shape = write(directory, port)
    with running(shape, directory) as (controller, ready):
        voters = f"{ready['node_id']}@localhost:{port}"
        broker = lab.kraft_broker(7, ready["cluster_id"], voters, extra=shape.broker_settings(), wait=False)
        event = controller.wait_event(lambda each: each["event"] == "broker_registered", "a broker", DEADLINE_S)
        broker.process.kill()
    assert event["broker_id"] == 7
