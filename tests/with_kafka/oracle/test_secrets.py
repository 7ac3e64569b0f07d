"""pykraft hides every config of type PASSWORD in Kafka, under any prefix, and shows the other known configs."""

import subprocess
from pathlib import Path

import pytest

from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.model import ResourceType
from pykraft.lab import jars
from tests.support.jvm import quick_java

PREFIXES = ("", "listener.name.internal.", "listener.name.internal.scram-sha-512.", "rsm.config.", "LISTENER.NAME.X.")


@pytest.mark.parametrize("version", ["3.9.1", "4.4.0"])
def test_every_config_of_type_password_in_kafka_is_treated_as_secret(version):
    command = [*quick_java(), "-cp", jars.ensure(version), str(Path(__file__).with_name("ConfigTypes.java"))]
    lines = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout.splitlines()
    configs = [line.split() for line in lines if line.startswith(("BROKER ", "TOPIC "))]
    passwords = {name for _, name, kind in configs if kind == "PASSWORD"}
    assert len(passwords) >= 8
    for resource in set(ResourceType) - {ResourceType.BROKER_LOGGER}:
        assert [p + name for name in passwords for p in PREFIXES if not is_secret_config(resource, p + name)] == []
    hidden = {(resource, name) for resource, name, _ in configs if is_secret_config(ResourceType[resource], name)}
    # pykraft defines the broker configs of 3.9, and hides later ones as a controller of 3.9 does.
    later = {name for _, name in hidden if name not in BROKER_CONFIGS} if version != "3.9.1" else set()
    assert hidden <= {("BROKER", name) for name in passwords | later}
