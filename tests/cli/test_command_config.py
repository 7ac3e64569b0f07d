"""Commands connect to a controller with the TLS and SASL settings of --command-config."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from pykraft.cli.main import main
from pykraft.config.kafka_config import KafkaConfig
from pykraft.gate import Gate
from pykraft.protocol.errors import ErrorCode
from pykraft.security.client import ClientSecurity
from pykraft.testing import Controller, controller
from pykraft.toolkit.proxy.relay import Route, run_proxy
from tests.security.certificates import key_file, trust_file
from tests.security.sasl_listeners import ADMINS, PLAIN, sasl
from tests.server.client import connected, create

COMMANDS = {
    "migration status": ["migration", "status", "--json", "--bootstrap-controller"],
    "log history": ["log", "history", "--bootstrap-controller"],
    "conformance": ["conformance", "controller", "--case", "C-REG-01", "--bootstrap-controller"],
}
JOURNAL = Path(__file__).parent.parent / "data/journal/kafka-3.9.1.journal"


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Controller, Path]]:
    """Yield a controller with a SASL_SSL listener, and the path of a properties file for connecting to it."""
    directory = tmp_path_factory.mktemp("secured")
    keys = {"ssl_keystore_type": "PEM", "ssl_keystore_location": key_file(directory)}
    settings = directory / "client.properties"
    settings.write_text(
        f"security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={trust_file(directory)}\n"
        f'sasl.mechanism=PLAIN\nsasl.jaas.config={PLAIN} required username="admin" password="{ADMINS}";\n'
    )
    with controller(**sasl("SASL_SSL", **keys)) as c:
        yield c, settings


@pytest.mark.parametrize("command", COMMANDS.values(), ids=COMMANDS)
def test_a_command_reaches_a_secured_controller_only_with_command_config(
    secured: tuple[Controller, Path], capsys: pytest.CaptureFixture[str], command: list[str]
) -> None:
    c, settings = secured
    assert main([*command, c.address]) == 2
    assert c.address in capsys.readouterr().err
    assert main([*command, c.address, "--command-config", str(settings)]) != 2, capsys.readouterr()


def test_journal_replay_authenticates_with_command_config(
    secured: tuple[Controller, Path], capsys: pytest.CaptureFixture[str]
) -> None:
    c, settings = secured
    command = ["journal", "replay", str(JOURNAL), "--to", c.address, "--api", "ApiVersions"]
    assert main(command) == 1
    assert "no response" in capsys.readouterr().out
    main([*command, "--command-config", str(settings)])
    assert "no response" not in capsys.readouterr().out


async def test_the_recording_proxy_authenticates_with_its_own_credentials(
    secured: tuple[Controller, Path], nursery: trio.Nursery
) -> None:
    """`pykraft record` authenticates to the controller with its own credentials, for any client."""
    c, settings = secured
    host, _, port = c.address.rpartition(":")
    security = ClientSecurity.of_client(KafkaConfig.read(settings))
    [(_, reached)] = await nursery.start(run_proxy, [Route((host, 0), (host, int(port)))], Gate(), security)
    async with connected(f"{host}:{reached}") as client:
        assert (await client.ask(create("topic"), 7)).topics[0].error_code == ErrorCode.INVALID_REPLICATION_FACTOR


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("security.protocol=TLS", "use one of PLAINTEXT, SSL"),
        ("security.protocol=SASL_PLAINTEXT", "sasl.mechanism is not set, and its default is GSSAPI"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=NTLM", "sasl.mechanism=NTLM is not supported"),
        ("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=secret", "cannot be read"),
        ("security.protocol=SSL\nssl.truststore.location=absent", "ssl.truststore.location=absent cannot be read"),
    ],
)
def test_an_invalid_command_config_is_refused_without_showing_secrets(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, reason: str
) -> None:
    path = tmp_path / "client.properties"
    path.write_text(text)
    assert main([*COMMANDS["migration status"], "127.0.0.1:1", "--command-config", str(path)]) == 2
    shown = capsys.readouterr().err
    assert reason in shown
    assert "secret" not in shown
