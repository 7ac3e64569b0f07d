"""Finds the differences between two metadata images, for `log diff` and the web UI."""

from collections.abc import Iterator
from typing import Final

from pykraft.toolkit.log.records.difference import ABSENT, Difference, differences
from pykraft.toolkit.log.records.image_json import Json
from pykraft.toolkit.log.records.secrets import is_hidden, json_without_secrets

# Every record changes these, so they do not count as a difference.
_MOVES_ALWAYS: Final = (("offset",), ("epoch",))
# A snapshot has -1 for the broker that got the last block of producer ids.
_NOT_IN_SNAPSHOTS: Final = (("producerIds", "brokerId"), ("producerIds", "brokerEpoch"))
# A snapshot of Kafka 4 has no migration state, so the end of a migration reads as if there had been none.
_EQUAL_IN_KAFKA_4: Final = (("NONE", "POST_MIGRATION"), ("POST_MIGRATION", "NONE"))


def image_differences(first: Json, second: Json) -> Iterator[Difference]:
    """Yield the differences between two results of `image_to_json`, with their secrets hidden.

    A secret that either image has hidden already is not compared.
    """
    for path, left, right in differences(first, second):
        if ABSENT not in (left, right) and (is_hidden(path, left) or is_hidden(path, right)):
            continue
        if path == ("zkMigrationState",) and (left, right) in _EQUAL_IN_KAFKA_4:
            continue
        if path not in _MOVES_ALWAYS and not (path in _NOT_IN_SNAPSHOTS and -1 in (left, right)):
            yield Difference(path, json_without_secrets(path, left), json_without_secrets(path, right))
