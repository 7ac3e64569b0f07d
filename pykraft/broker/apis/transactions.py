"""Registers the transaction APIs, whose handlers in `transactions.apis` are imported at their first request."""

from __future__ import annotations

from functools import partial
from importlib import import_module
from typing import Any, Final

from pykraft.broker.registry import handles
from pykraft.protocol.api import ApiKey

_INJECTS: Final = {
    ApiKey.ADD_PARTITIONS_TO_TXN: True,
    ApiKey.ADD_OFFSETS_TO_TXN: False,
    ApiKey.END_TXN: False,
    ApiKey.WRITE_TXN_MARKERS: True,
    ApiKey.TXN_OFFSET_COMMIT: True,
    ApiKey.DESCRIBE_TRANSACTIONS: False,
    ApiKey.LIST_TRANSACTIONS: False,
}
"""The APIs, and whether each places injected errors at its partitions."""


def _call(key: ApiKey, function: str, *arguments: Any) -> Any:
    return getattr(import_module(f"pykraft.broker.transactions.apis.{key.name.lower()}"), function)(*arguments)


for _key, _injects in _INJECTS.items():
    handles(_key, place_error=partial(_call, _key, "place_error"), injects=_injects)(partial(_call, _key, "handle"))
