"""pykraft interprets a properties file in the same way as java.util.Properties and Kafka's KafkaConfig.

One JVM per release reads all files: 300 configurations, or 2,000 with PYKRAFT_PROFILE=nightly.
"""

import json
from collections import Counter
from random import Random

import pytest

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import LATIN_1, Properties
from pykraft.core.controller.configs.controller_config import SETTINGS, ControllerConfig
from pykraft.server.settings import settings_from_config
from tests.config.spellings import edit, noise, spell
from tests.support.profile import FIRST_SEED, MANY_EXAMPLES
from tests.with_kafka.oracle.config_files import OF_LISTENERS, SCALARS, Generator
from tests.with_kafka.oracle.config_oracle import read_by_kafka

FILES = 2_000 if MANY_EXAMPLES else 300
TEXTS = ("authorizer.class.name", "zookeeper.connect", "delegation.token.secret.key", "password.encoder.secret")
FIELDS = ["node.id", "zookeeper.metadata.migration.enable", *(key for key in SCALARS if key in SETTINGS), *TEXTS]
KEYS = [*FIELDS, *OF_LISTENERS]
OWN_DEFAULTS = ("max.connections",)


def effective_values(path, release, environment):
    given = KafkaConfig.of(Properties.read(path), environment)
    config = ControllerConfig.from_properties(given, release, strict=True)
    settings = settings_from_config(config)
    first = config.controller_listener_names[0]
    listeners = {first: (settings.host, settings.port)} | {
        each.name: (each.host, each.port) for each in settings.additional_listeners
    }
    advertised = {first: settings.advertised} | {each.name: each.advertised for each in settings.additional_listeners}
    of_listener = {key: given.key_for(key, first, "PLAIN") for key in OF_LISTENERS}
    values = {
        **{key: getattr(config, SETTINGS[key]) for key in FIELDS if key in given or key not in OWN_DEFAULTS},
        **{key: given.get(own) for key, own in of_listener.items()},
        "sasl.enabled.mechanisms": given.names(of_listener["sasl.enabled.mechanisms"], "GSSAPI"),
        "controller.listener.names": config.controller_listener_names,
        "metadata.log.dir": str(settings.data_directory),
        "inter.broker.listener.name": config.inter_broker_listener_name,
        "listener.security.protocol.map": {name: config.protocol_of(name).name for name in given.protocol_map},
        "listeners": listeners,
        "advertised.listeners": {name: address for name, address in advertised.items() if address},
        "max.connections.per.ip.overrides": dict(config.max_connections_per_ip_overrides),
        "controller.quorum.voters": {voter.id: voter[1:] for voter in config.controller_quorum_voters},
        "controller.quorum.bootstrap.servers": config.bootstrap_addresses,
    }
    return json.loads(json.dumps(values))


def differences(ours, theirs):
    # Without advertised.listeners, pykraft advertises the address that it has bound.
    theirs["advertised.listeners"] = {
        name: theirs["advertised.listeners"][name] for name in ours["advertised.listeners"]
    }
    # None: a text without default, or a setting that the release does not have.
    return {
        key: (value, theirs[key])
        for key, value in ours.items()
        if value != theirs[key] and not (theirs[key] is None and (value == "" or key.startswith("zookeeper.")))
    }


@pytest.mark.parametrize("version", ["3.9.1", "4.4.0"])
def test_a_properties_file_gives_the_same_values_as_in_kafka_or_both_reject_it(version, tmp_path, caplog):
    environment, paths = {}, [tmp_path / f"{seed}.properties" for seed in range(FIRST_SEED, FIRST_SEED + FILES)]
    for seed, path in enumerate(paths, FIRST_SEED):
        rng = Random(seed)
        settings = Generator(rng, tmp_path / str(seed), environment, has_zookeeper=version < "4").generate()
        path.write_bytes(spell(rng, settings).encode(LATIN_1))
        assert Properties.read(path) == settings
    outcomes, different = Counter(), []
    for path, kafka in zip(paths, read_by_kafka(version, paths, environment, KEYS), strict=True):
        assert Properties.read(path) == kafka["properties"], path
        caplog.clear()
        try:
            ours = effective_values(path, version[:3], environment)
        except ConfigError as error:
            outcome, reason = "rejected", str(error)
        else:
            reason = next((text for text in caplog.messages if "would reject" in text), None)
            outcome = "same values" if reason is None else "started with a warning that Kafka rejects it"
        outcomes[outcome] += 1
        if (reason is None) == ("rejected" in kafka):
            different.append((path.name, reason, kafka.get("rejected")))
        elif reason is None and (found := differences(ours, kafka["values"])):
            different.append((path.name, found))
    print(f"Kafka {version}, {FILES} files: {dict(outcomes)}")  # noqa: T201 - shown with -s
    assert not different, "\n".join(map(str, different))
    assert outcomes["same values"] > FILES / 2
    assert outcomes["rejected"] > FILES / 10


def test_random_and_edited_properties_files_are_parsed_as_by_java(tmp_path):
    expected = {}
    for seed in range(3 * FILES):
        rng, path = Random(seed), tmp_path / str(seed)
        path.write_bytes(noise(rng).encode(LATIN_1))
        try:
            properties = Properties.read(path)
        except ConfigError:
            expected[path] = None
            continue
        expected[path] = dict(properties)
        expected[edited := path.with_suffix(".edited")] = edit(rng, properties)
        edited.write_bytes(bytes(properties))
    assert None in expected.values()
    for (path, ours), java in zip(expected.items(), read_by_kafka("3.9.1", expected, keys=KEYS), strict=True):
        # Java reads a backslash alone on the last line as an empty key.
        assert ours == java.get("properties") or {**ours, "": ""} == java["properties"], path.read_bytes()
