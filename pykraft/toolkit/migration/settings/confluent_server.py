"""Recognises the files of Confluent Server, whose migration needs two settings that Apache Kafka lacks. Pure.

The requirements are those of the vendor's published procedure. No test runs that distribution.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import is_enabled
from pykraft.core.controller.secrets import HIDDEN
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.settings.setting_readers import (
    AUTHORIZER,
    CONFLUENT_LINK_TOPIC,
    CONFLUENT_RULE_PROVIDERS,
    MIGRATION_FLAG,
    is_confluent_server_setting,
)

_AUTHORIZER_PACKAGE: Final = "io.confluent.kafka.security.authorizer."
_PROCEDURE: Final = (
    f"follow Confluent's procedure: brokers and controllers need {CONFLUENT_LINK_TOPIC}=true during the migration, and"
    f" ZK_ACL in {CONFLUENT_RULE_PROVIDERS} must become KRAFT_ACL on controllers and when a broker moves to KRaft mode"
)


def check_confluent_server(files: Sequence[tuple[str, KafkaConfig]], *, has_begun: bool) -> Iterator[Finding]:
    """Yield one finding if any properties file looks like Confluent Server's.

    The finding is a blocker if a Confluent-specific migration setting is wrong, the nodes certainly run Confluent
    Server, and the migration has not begun. Otherwise it is a warning. `files` may list a file name once per migration
    mode.
    """
    names = sorted({name for name, config in files if _is_confluent_server(config)})
    if not names:
        return
    problem = f"{'looks' if len(names) == 1 else 'look'} like Confluent Server's, with which pykraft is not tested"
    faults = {
        f"{CONFLUENT_LINK_TOPIC} is not true in migration mode": _lacks_link_topic,
        f"{CONFLUENT_RULE_PROVIDERS} has ZK_ACL in KRaft mode": _keeps_zk_acl,
    }
    wrong = [
        f"{text} in {some(affected)}"
        for text, has_fault in faults.items()
        if (affected := sorted({name for name, config in files if has_fault(config)}))
    ]
    remedy = f"{_PROCEDURE}. pykraft changes neither setting" if wrong else _PROCEDURE
    is_certain = any(_needs_confluent_server(config) for _, config in files)
    if not is_certain:
        remedy = f"Apache Kafka ignores confluent.* keys. If the nodes do run Confluent Server, {remedy}"
    report = blocker if wrong and is_certain and not has_begun else warning
    finding = report(Code.CONFLUENT_SERVER, names, "; ".join([problem, *wrong]), remedy)
    yield replace(finding, id=Code.CONFLUENT_SERVER.value)


def _is_confluent_server(config: KafkaConfig) -> bool:
    return _needs_confluent_server(config) or any(map(is_confluent_server_setting, config))


def _needs_confluent_server(config: KafkaConfig) -> bool:
    return config.known.get(AUTHORIZER, "").startswith(_AUTHORIZER_PACKAGE) or CONFLUENT_RULE_PROVIDERS in config


def _lacks_link_topic(config: KafkaConfig) -> bool:
    """Return whether a migration-mode file fails to enable Confluent's cluster link metadata topic.

    Returns False if the value is unknown because it comes from a config provider or is masked.
    """
    is_migrating = is_enabled(config.known.get(MIGRATION_FLAG, ""))
    value = config.known.get(CONFLUENT_LINK_TOPIC, "")
    return is_migrating and CONFLUENT_LINK_TOPIC not in config.unknown and value != HIDDEN and not is_enabled(value)


def _keeps_zk_acl(config: KafkaConfig) -> bool:
    providers = config.known.get(CONFLUENT_RULE_PROVIDERS, "").split(",")
    return bool(config.known.get("process.roles")) and "ZK_ACL" in map(str.strip, providers)
