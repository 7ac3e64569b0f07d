"""Recognises the words of Kafka's own in the text fields of messages, which an anonymised journal keeps.

A sender can put any text into any field. So a text stays only if both its field and its value are listed here.
"""

import re
from functools import cache
from typing import Final

from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import RELEASES
from pykraft.core.controller.secrets import defined_configs
from pykraft.core.migration.client_entities import DOUBLE_QUOTAS, INTEGER_QUOTA_BITS

_LISTENERS: Final = "(SASL_)?(PLAINTEXT|SSL)|BROKER|CLIENT|CONTROLLER|EXTERNAL|INTERNAL|REPLICATION"
_MECHANISMS: Final = "GSSAPI|OAUTHBEARER|PLAIN|SCRAM-SHA-(256|512)"
_FEATURES: Final = r"(metadata|kraft|group|transaction|share|streams|eligible\.leader\.replicas)\.version"
_ASSIGNORS: Final = "range|roundrobin|(cooperative-)?sticky|uniform|simple|stream"
_QUOTAS: Final = "|".join(DOUBLE_QUOTAS.union(INTEGER_QUOTA_BITS))
_STATES: Final = (
    "Empty|Dead|Stable|(Preparing|Completing)Rebalance|Assigning|Reconciling|NotReady"
    "|Ongoing|(Prepare|Complete)(Commit|Abort)|PrepareEpochFence"
)
_LIBRARIES: Final = (
    r"apache-kafka-java|librdkafka|confluent-kafka-(python|go|dotnet)|(aio|py)kafka|kafka-python|pykraft"
)
_TERMS: Final = {
    field: re.compile(terms, re.IGNORECASE)
    for fields, terms in (
        ("Listener.name LeaderEndpoint.name listener", _LISTENERS),
        ("Feature.name FinalizedFeatureKey.name SupportedFeatureKey.name feature", _FEATURES),
        ("JoinGroupRequestProtocol.name assignor_name protocol_data protocol_name server_assignor", _ASSIGNORS),
        ("OpData.key ValueData.key", _QUOTAS),
        ("mechanism mechanisms", _MECHANISMS),
        ("group_state states_filter state_filters transaction_state", _STATES),
        ("group_type protocol_type types_filter", "classic|consumer|connect|share|streams"),
        ("owner_principal_type principal_type token_requester_principal_type", "User"),
        ("entity_type", "user|client-id|ip"),
        ("resource_name resource_name_filter", "kafka-cluster"),
        ("cluster_id", r"[\w-]{21}(?-i:[AQgw])"),
        ("client_software_name", f"{_LIBRARIES}|sarama|kgo"),
        ("client_software_version", r"\d+\.\d+\.\d+(-rdkafka-\d+\.\d+\.\d+)?"),
    )
    for field in fields.split()
}
"""The terms of each field. A field whose name has several meanings is listed with its struct."""
_LISTENER_PREFIX: Final = re.compile(rf"listener\.name\.({_LISTENERS})\.(({_MECHANISMS})\.)?", re.IGNORECASE)


def is_term(struct: str, field: str, text: str) -> bool:
    """Return whether a text is one of Kafka's words for a field of the struct with this class name."""
    if field == "configuration_keys" or (field == "name" and "Config" in struct):
        prefix = _LISTENER_PREFIX.match(text)
        return text[prefix.end() if prefix else 0 :] in _config_names()
    terms = _TERMS.get(f"{struct}.{field}") or _TERMS.get(field)
    return terms is not None and terms.fullmatch(text) is not None


@cache
def _config_names() -> frozenset[str]:
    return REPLICATION_QUOTAS.union(*defined_configs().values(), *map(broker_definitions, RELEASES))
