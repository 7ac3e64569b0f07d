"""Renders the differences that `pykraft log diff` finds between two moments, grouped by kind of metadata."""

from collections import Counter
from collections.abc import Iterator, Sequence
from copy import copy
from itertools import groupby
from typing import Any, Final

from pykraft.common.wording import counted
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.log.image_diff import image_differences
from pykraft.toolkit.log.records.difference import ABSENT, Difference
from pykraft.toolkit.log.records.formatting import acl_text, clock
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.records.json_text import json_text
from pykraft.toolkit.log.timeline.playback import Step
from pykraft.toolkit.ui.address import ClusterAddress
from pykraft.toolkit.ui.elements import Element, e, shortened
from pykraft.toolkit.ui.paging import SERVED, page_at, pager

DIFFERENCES_MAX: Final = 200
"""The most differences on one page of a comparison."""
TEXT_MAX: Final = 300
_TITLES: Final = {
    "zkMigrationState": "Migration",
    "metadataVersion": "Features",
    "features": "Features",
    "openTransaction": "Open transaction",
    "brokers": "Brokers",
    "controllers": "Controllers",
    "configs": "Configs",
    "clientQuotas": "Quotas",
    "acls": "ACLs",
    "scramCredentials": "Credentials",
    "delegationTokens": "Delegation tokens",
    "producerIds": "Producer ids",
    "topics": "Topics and partitions",
}
"""The title of each key of an image. Topics come last, since their many differences would bury a changed config."""


def start(address: ClusterAddress, offset: int) -> Element:
    """Return the link that starts a comparison with this log offset."""
    return e("a", "Compare with …", href=address.link(since=offset), class_=f"compare {SERVED}")


def end(address: ClusterAddress) -> Element:
    """Return the "Close" link, which leaves the comparison of two log offsets."""
    return e("a", "Close", href=address.link(since=None), class_="compare", title="End the comparison")


def comparison(before: Step, after: Step, address: ClusterAddress) -> Element:
    """Render the metadata differences between two steps, as returned by `History.between`."""
    times = before.time_ms, after.time_ms
    has_days = len({clock(each, with_day=True).split()[0] for each in times if each}) > 1
    first, last = (clock(each, with_day=has_days, with_ms=True) if each else "the beginning" for each in times)
    found = _differences(before, after, address.topic.lower())
    shown = page_at(address.rest, len(found), DIFFERENCES_MAX)
    pages = pager("Differences", shown, len(found), DIFFERENCES_MAX, lambda rest: address.link(rest=rest))
    nothing = "No differences in these topics." if address.topic else "No differences."
    return e(
        "section",
        e("h2", f"From {first} to {last} ", end(address)),
        pages,
        *_sections(found, shown, (before.image, after.image)),
        pages,
        None if found else e("p", nothing, class_="empty"),
        class_="side between",
    )


def _differences(before: Step, after: Step, part: str) -> list[Difference]:
    """Return the differences in the order of `_TITLES`; with `part`, those of the topics whose names contain it."""
    names = {each.name for each in after.delta.topics.values()}
    found = image_differences(*(image_to_json(_with_topics(each.image, names)) for each in (before, after)))
    order = {key: place for place, key in enumerate(_TITLES)}
    return sorted((each for each in found if part in _topic(each.path).lower()), key=lambda each: order[each.path[0]])


def _with_topics(image: MetadataImage, names: set[str]) -> MetadataImage:
    """Return an image without the other topics, whose conversion to JSON would take seconds in a large cluster."""
    found = copy(image)
    found.topics_by_name = {name: image.topics_by_name[name] for name in names & image.topics_by_name.keys()}
    return found


def _topic(path: tuple[str, ...]) -> str:
    match path:
        case ("topics", name, *_):
            return name
        case ("configs", resource, *_) if resource.startswith("TOPIC/"):
            return resource.removeprefix("TOPIC/")
    return ""


def _sections(found: Sequence[Difference], shown: range, images: Sequence[MetadataImage]) -> Iterator[Element]:
    counts = Counter(_TITLES[each.path[0]] for each in found)
    acls = {uuid_to_text(key): acl for image in images for key, acl in image.acls.items()} if counts["ACLs"] else {}

    def item(subject: str, differences: Iterator[Difference]) -> Element:
        name = acl_text(acls[subject]) if subject in acls else subject
        return e("li", e("b", e("bdi", shortened(name, TEXT_MAX))), *(e("bdi", _text(each)) for each in differences))

    for title, own in groupby(found[shown.start : shown.stop], lambda each: _TITLES[each.path[0]]):
        yield e("h3", f"{title} ", e("small", f"{counts[title]:,}"))
        yield e("ul", *(item(*each) for each in groupby(own, lambda each: _split(each.path)[0])))


def _split(path: tuple[str, ...]) -> tuple[str, str]:
    """Split the path of a difference into its subject, such as `orders-4`, and its field, such as `leaderEpoch`."""
    match path:
        case ("topics", name, "partitions", number, *fields):
            return f"{name}-{number}", ".".join(fields)
        case ("brokers" | "controllers" as kind, key, *fields):
            return f"{kind.removesuffix('s')} {key}", ".".join(fields)
        case (_, subject, *fields):
            return subject, ".".join(fields)
    return path[0], ""


def _text(difference: Difference) -> str:
    path, left, right = difference
    field = _split(path)[1]
    if not field and isinstance(value := right if left is ABSENT else left, dict):
        details = "" if path[0] == "acls" else f": {_value(value)}"
        if len(path) == 2 and path[0] == "topics":
            details = f", {counted(len(value['partitions']), 'partition')}"
        return f"{'added' if left is ABSENT else 'removed'}{details}"
    return f"{field}{': ' if field else ''}{_value(left)} → {_value(right)}"


def _value(value: Any) -> str:
    return "none" if value is ABSENT else shortened(json_text(value), TEXT_MAX)
