"""docs/security.md correctly lists the APIs that Kafka's controller serves without authentication."""

from pathlib import Path

from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from tests.security import strangers


async def test_kafkas_controller_serves_only_the_documented_apis_without_authentication(
    tmp_path: Path, lab: Lab
) -> None:
    ports = {name: free_port() for name in strangers.LISTENERS}
    settings = strangers.settings(tmp_path)
    protocols = f"PLAINTEXT:PLAINTEXT,{settings['listener.security.protocol.map']}"
    listeners = ",".join(f"{name}://{HOST}:{port}" for name, port in ports.items())
    lab.kraft_controller(
        1,
        new_cluster_id(),
        port=ports["CONTROLLER"],
        extra={**settings, "listener.security.protocol.map": protocols, "listeners": listeners},
    )
    assert await strangers.answers(ports, tmp_path) == strangers.documented(2)
