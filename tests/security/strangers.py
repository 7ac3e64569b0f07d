"""Probes which requests an unauthenticated client gets a response to, at pykraft's controller and at Kafka's."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import trio

from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.sasl_handshake_request import SaslHandshakeRequestData
from pykraft.security.client import ClientSecurity
from pykraft.transport import FrameError, open_stream
from tests.security.certificates import HOST, pkcs12_file, trust_file
from tests.server.client import Client

PAGE: Final = Path(__file__).parents[2] / "docs/security.md"
PASSWORD: Final = "secret-of-the-store"
JAAS: Final = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_broker="secret";'
ASKED: Final = {
    "ApiVersions": (ApiVersionsRequestData(client_software_name="a", client_software_version="1"), 3),
    "SaslHandshake": (SaslHandshakeRequestData("NONE"), 1),
    "CreateTopics": (CreateTopicsRequestData(topics=[CreatableTopic("t", 1, 1)]), 7),
}
LISTENERS: Final[Mapping[str, tuple[str, str]]] = {
    "CONTROLLER": ("PLAINTEXT", "PLAINTEXT"),
    "TLS": ("SSL", "SSL"),
    "MUTUAL": ("SSL", "SSL with ssl.client.auth=required"),
    "LOGIN": ("SASL_PLAINTEXT", "SASL_PLAINTEXT"),
    "BOTH": ("SASL_SSL", "SASL_SSL"),
}
"""Maps each listener's name to its security protocol and the title of its row in docs/security.md."""


def settings(folder: Path) -> dict[str, object]:
    """Return the settings of a controller that has every listener in LISTENERS."""
    return {
        "controller.listener.names": ",".join(LISTENERS),
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, (protocol, _) in LISTENERS.items()),
        "listener.name.mutual.ssl.client.auth": "required",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.login.plain.sasl.jaas.config": JAAS,
        "listener.name.both.plain.sasl.jaas.config": JAAS,
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": pkcs12_file(folder, PASSWORD),
        "ssl.keystore.password": PASSWORD,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": trust_file(folder),
    }


async def answers(ports: Mapping[str, int], folder: Path) -> dict[str, str]:
    """Return the APIs that each listener serves without authentication, formatted as in docs/security.md."""
    return {row: await _served_apis(ports[name], folder, protocol) for name, (protocol, row) in LISTENERS.items()}


async def _served_apis(port: int, directory: Path, protocol: str) -> str:
    """Send each request on a new unauthenticated connection. Return the APIs served as text, or "all" or "nothing"."""
    security = None
    if "SSL" in protocol:
        trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(trust_file(directory))}
        security = ClientSecurity.of_client({"security.protocol": "SSL", **trust})
    found = set()
    for name, (request, version) in ASKED.items():
        try:
            async with await open_stream(HOST, port, security) as stream:
                await Client(stream).ask(request, version)
            found.add(name)
        except EOFError, FrameError, OSError, trio.BrokenResourceError:
            pass
    return "all" if found == ASKED.keys() else ", ".join(f"`{name}`" for name in sorted(found)) or "nothing"


def documented(column: int) -> dict[str, str]:
    """Return a column of the manual's table of unauthenticated access: 1 for pykraft, 2 for Kafka."""
    rows = {row for _, row in LISTENERS.values()}
    cells = [[cell.strip() for cell in line.strip("|").split("|")] for line in PAGE.read_text("utf-8").splitlines()]
    return {row[0].strip("`"): row[column] for row in cells if row[0].strip("`") in rows}
