"""Generates changes of every broker config, with every operation and with values near the ends of the ranges."""

from pykraft.config.values import ConfigType
from pykraft.conformance.endpoint.messages import message
from pykraft.core.controller.configs.release_definitions import UpdateMode, broker_definitions
from pykraft.core.controller.releases import RELEASES
from pykraft.protocol.api import ApiKey as K
from tests.wire.episodes import Recorder
from tests.wire.themes import Theme

LENGTH = 1000
SET, DELETE, APPEND, SUBTRACT = range(4)
NUMBERS = (-131_073, -3, -2, -1, 0, 1, 2, 3, 4, 5, 7, 9, 10, 13, 14, 17, 18, 21, 22, 23, 15_000, 15_001, 2**31 - 8)
NUMBERS += tuple((1 << bits) - less for bits in (19, 20, 31) for less in (0, 1))
TEXTS = ("", "a", "a,", "a,a", "a:1", "a:b", "*", "true", "0.5", "1.5", " 1 ", "compact", "delete", "lz4", "required")
DEFINITIONS = {name: each for release in RELEASES for name, each in broker_definitions(release).items()}
OF_CLASSES = {name for name, each in DEFINITIONS.items() if each.type is ConfigType.CLASS} | {"metric.reporters"}
"""Configs that name Java classes. They are skipped, as pykraft cannot know which classes a broker would find."""
NAMES = sorted(DEFINITIONS.keys() - OF_CLASSES)
DYNAMIC = [name for name in NAMES if DEFINITIONS[name].update_mode is not UpdateMode.READ_ONLY]
OTHERS = [*NAMES, "unknown", "listener.name.plaintext.max.connections", "listener.name.plaintext.ssl.cipher.suites"]


class ConfigRecorder(Recorder):
    """Generates IncrementalAlterConfigs requests with `validate_only`, so Kafka's broker keeps its configs."""

    apis = frozenset({K.INCREMENTAL_ALTER_CONFIGS})

    def generate(self):
        rng = self.rng
        for _ in range(LENGTH):
            name = rng.choice(DYNAMIC if rng.random() < 0.85 else OTHERS)
            config = {"name": name, "value": str(rng.choice(rng.choice([NUMBERS, NUMBERS, TEXTS])))}
            config["config_operation"] = rng.choice([SET] * 7 + [DELETE, APPEND, SUBTRACT])
            resource = {"resource_type": 4, "resource_name": rng.choice(["", "1", "1"]), "configs": [config]}
            self.send(message(K.INCREMENTAL_ALTER_CONFIGS, resources=[resource], validate_only=True), 1)


THEME = Theme(
    recorder=ConfigRecorder, releases=("3.9.1", "4.0.2", "4.2.2", "4.4.0"), nightly_seeds=15, nightly_requests=15_000
)
