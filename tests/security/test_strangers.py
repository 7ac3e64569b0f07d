"""docs/security.md correctly lists the APIs that each kind of listener serves without authentication."""

from pathlib import Path

import pytest
import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.server.node import AdditionalListener, Node, NodeSettings, run_node
from tests.security import strangers
from tests.security.certificates import HOST


@pytest.mark.integration
async def test_an_unauthenticated_client_gets_responses_only_to_the_documented_apis(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    properties = {key: str(value) for key, value in strangers.settings(tmp_path).items()}
    further = tuple(AdditionalListener(name, HOST, 0) for name in list(strangers.LISTENERS)[1:])
    settings = NodeSettings(tmp_path / "data", port=0, additional_listeners=further)
    config = ControllerConfig.from_properties(properties)
    node: Node = await nursery.start(run_node, config, settings, lambda *_, **__: None)
    own = await node.writer.read(lambda image: image.controllers[config.node_id])
    assert await strangers.answers({each.name: each.port for each in own.listeners}, tmp_path) == strangers.documented(
        1
    )
