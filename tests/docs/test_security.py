"""The settings in docs/security.md work exactly as printed."""

import re
from pathlib import Path
from typing import Final

import pytest

from pykraft.config.properties import Properties
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.security.client import ClientSecurity
from pykraft.transport import connect
from tests.security.certificates import HOST, key_file, trust_file
from tests.support.command import started

PAGE: Final = Path(__file__).parents[2] / "docs/security.md"


@pytest.mark.integration
async def test_a_client_reaches_a_controller_with_the_documented_security_settings(tmp_path: Path) -> None:
    """The first properties block in docs/security.md configures the controller, and the second the client."""
    key_file(tmp_path).rename(tmp_path / "controller.pem")
    trust_file(tmp_path)
    text = PAGE.read_text("utf-8").replace("/etc/kafka", str(tmp_path)).replace("9093", "0")
    controller, broker = re.findall(r"^```properties\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)
    path = tmp_path / "controller.properties"
    path.write_text(controller)
    with started("controller", "--data", tmp_path / "data", path, cwd=tmp_path) as process:
        config = ControllerConfig.from_properties(Properties(broker))
        security = ClientSecurity.of_node(
            config.properties, "CONTROLLER", config.controller_protocol, "sasl.mechanism.controller.protocol"
        )
        port = int(process.ready["listener"].rpartition(":")[2])
        async with connect(HOST, port, "2", security=security) as connection:
            request = CreateTopicsRequestData(topics=[CreatableTopic("t", 1, 1)])
            response = await connection.ask(request, 7, CreateTopicsResponseData)
            assert response.topics[0].error_code == ErrorCode.INVALID_REPLICATION_FACTOR  # of no broker
