"""Splits a request among the brokers that have to get it, and joins their responses."""

from collections import defaultdict
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValue, fields_of
from pykraft.conformance.endpoint.outcomes import Outcome, is_response, response_of


def by_leader(request: ApiMessage, version: int, leader: Callable[[str | bytes, int], int]) -> dict[int, ApiMessage]:
    """Split a request by partition leader. `leader` maps a topic's name or id and a partition to a node id."""
    outer, topics = _first_list(request, version)
    shares = defaultdict(list)
    for topic in topics:
        inner, partitions = _first_list(topic, version)
        by_node = defaultdict(list)
        for partition in partitions:
            by_node[leader(_key(topic, version), _key(partition, version))].append(partition)
        for node, entries in by_node.items():
            shares[node].append(replace(topic, **{inner: entries}))
    return {node: replace(request, **{outer: entries}) for node, entries in shares.items()}


def by_coordinator(request: ApiMessage, version: int, coordinator: Callable[[str], int]) -> dict[int, ApiMessage]:
    """Split a request with a list of groups or transactional ids into one request for each coordinator."""
    name, entries = _first_list(request, version)
    shares = defaultdict(list)
    for each in entries:
        shares[coordinator(_key(each, version))].append(each)
    return {node: replace(request, **{name: own}) for node, own in shares.items()}


def joined(responses: Sequence[Outcome], version: int) -> Outcome:
    """Merge several brokers' responses into one, or return the first outcome that failed as a whole."""
    for each in responses:
        if len(responses) == 1 or not is_response(each) or getattr(each, "error_code", False):
            return each
    first = response_of(responses[0])
    lists = [each.attr for each in fields_of(first.__class__, version) if each.is_array and each.struct]
    return replace(first, **{name: [e for each in responses for e in getattr(each, name)] for name in lists})


def _first_list(struct: ApiStruct, version: int) -> tuple[str, list[FieldValue]]:
    name = next(each.attr for each in fields_of(struct.__class__, version) if each.is_array)
    return name, getattr(struct, name)


def _key(entry: ApiStruct | int | str, version: int) -> FieldValue:
    """Return the key of a list entry: the first field of a struct, or the entry itself if it is a scalar."""
    return entry if isinstance(entry, int | str) else getattr(entry, fields_of(entry.__class__, version)[0].attr)
