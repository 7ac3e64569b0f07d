"""pykraft starts with the unmodified controller properties files of common Kafka distributions.

tests/with_kafka/kafka tests the same files with a real broker.
"""

import pytest

from pykraft.lab.ports import free_port
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.security.client import ClientSecurity
from pykraft.transport import connect
from tests.security.controller_files import SHAPES, running
from tests.server.client import create


@pytest.mark.integration
@pytest.mark.parametrize("write", SHAPES)
async def test_a_controller_starts_with_each_distributions_file_and_authorizes_its_user(write, tmp_path):
    port = free_port()
    shape = write(tmp_path, port)
    with running(shape, tmp_path):
        security = ClientSecurity.of_client(shape.client_settings())
        async with connect("localhost", port, "test", security=security) as connection:
            response = await connection.ask(create("topic"), 7, CreateTopicsResponseData)
    assert response.topics[0].error_code == ErrorCode.INVALID_REPLICATION_FACTOR  # Only brokers are missing.
    (directory,) = (path.parent for path in tmp_path.rglob("meta.properties"))
    assert directory.relative_to(tmp_path).as_posix() in ("logs", "data", "data-0/kafka-log1")
