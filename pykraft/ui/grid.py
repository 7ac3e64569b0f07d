"""The partitions of a cluster as a grid: a column for each broker, a row for each topic, a square for each replica.

A partition has the same place in every cell of its row. So a broker that lost touch is a column of hollow squares.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from pykraft.answers.words import TONES
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import NO_LEADER, PartitionRegistration, TopicImage
from pykraft.ui.address import ClusterAddress as Address
from pykraft.ui.elements import Element, Node, e
from pykraft.ui.tracks import is_behind

SQUARES_MAX: Final = 20_000
"""Replicas on one page, unless a single topic has more."""
TOPICS_MAX: Final = 30
LISTED_MAX: Final = 200
"""Partitions of a topic that are listed with their numbers."""


class _Size(NamedTuple):
    """How squares are laid out in a cell: their distance in pixels, their width, how many stand side by side, and how
    thick the line is under what changed."""

    pitch: int
    side: int
    columns: int
    mark: int


_SIZES: Final = {50: _Size(14, 10, 8, 3), 500: _Size(7, 5, 16, 2), 5_000: _Size(3, 2, 37, 1)}
_SMALLEST: Final = _Size(1, 1, 112, 0)
_LARGEST: Final = _SIZES[50]
CELL_WIDTH: Final = 112
LARGE: Final = 1_000
"""Partitions of a cluster from which on the largest squares are not used."""


def grid(image: MetadataImage, delta: MetadataDelta, states: Mapping[int, str], address: Address) -> Iterator[Node]:
    """The brokers with their states, and the topics that the address asks for; underlined what the delta changed."""
    brokers = sorted({*image.brokers, *image.isr_counts, *image.leader_counts} - {NO_LEADER})
    chosen = sorted((topic for topic in image.topics_by_name.values() if _is_chosen(topic, address)), key=_name)
    shown = _page(chosen[address.skip :])
    rows = [row for topic in shown for row in _rows(topic, _size_of(topic, image), delta, brokers, address)]
    head = e(
        "tr",
        e("th", "Topic", scope="col"),
        *(_broker(key, image, delta, states.get(key) or "not registered") for key in brokers),
    )
    yield e("div", e("table", e("thead", head), e("tbody", *rows), class_="grid"), class_="wide")
    if not chosen:
        nothing = "No topic matches the filter at this point." if image.topics_by_name else "There are no topics yet."
        yield e("p", nothing, class_="empty")
    yield from _more(address, len(chosen), len(shown))


def _name(topic: TopicImage) -> str:
    return topic.name


def _is_chosen(topic: TopicImage, address: Address) -> bool:
    if address.topic.lower() not in topic.name.lower():
        return False
    if address.only == "behind":
        return any(map(is_behind, topic.partitions.values()))
    return not address.only or any(state.leader == NO_LEADER for state in topic.partitions.values())


def _page(topics: Iterable[TopicImage]) -> list[TopicImage]:
    """As many topics as one page has."""
    shown: list[TopicImage] = []
    squares = 0
    for topic in topics:
        squares += sum(len(state.replicas) for state in topic.partitions.values())
        if shown and (squares > SQUARES_MAX or len(shown) == TOPICS_MAX):
            break
        shown.append(topic)
    return shown


def _more(address: Address, chosen: int, shown: int) -> Iterator[Element]:
    end = address.skip + shown
    if shown < chosen:
        links = [e("span", f"Topics {address.skip + 1:,} to {end:,} of {chosen:,}")]
        if address.skip:
            links.append(e("a", "First", href=address.link(skip=0)))
        if end < chosen:
            links.append(e("a", "Next", href=address.link(skip=end)))
        yield e("p", *links, class_="more")


def _broker(key: int, image: MetadataImage, delta: MetadataDelta, state: str) -> Element:
    broker = image.brokers.get(key)
    leads, in_sync = image.leader_counts.get(key, 0), image.isr_counts.get(key, 0)
    where = "" if broker is None or not broker.listeners else f"{broker.listeners[0].host}:{broker.listeners[0].port}"
    return e(
        "th",
        e("b", f"Broker {key}"),
        e("span", state, class_=TONES.get(state)),
        e("small", f"leads {leads:,}"),
        e("small", f"in sync {in_sync:,}"),
        e("small", e("bdi", where), title=where),
        scope="col", class_="changed" if key in delta.brokers else None,
    )  # fmt: skip


def _rows(
    topic: TopicImage, size: _Size, delta: MetadataDelta, brokers: Collection[int], address: Address
) -> Iterator[Element]:
    is_open = topic.name == address.opened
    link = address.link(opened="" if is_open else topic.name)
    count = len(topic.partitions)
    name = e("a", e("bdi", topic.name), href=link, aria_expanded="true" if is_open else "false", title=topic.name)
    change = delta.topics.get(topic.id)
    changed: Collection[int] = () if change is None else change.partitions
    found = _cells(topic, size, changed)
    cells = [e("td", _drawing(topic, size, found.get(key, {}))) for key in brokers]
    yield e("tr", e("th", name, e("small", f"{count:,} partition{'s'[: count != 1]}"), scope="row"), *cells)
    if is_open:
        yield e("tr", e("td", _listed(topic.partitions, changed), colspan=len(brokers) + 1, class_="opened"))


def _cells(topic: TopicImage, size: _Size, changed: Collection[int]) -> dict[int, dict[str, list[str]]]:
    """The shapes of a topic's replicas, by broker and kind."""
    cells: dict[int, dict[str, list[str]]] = {}
    for place, number in enumerate(sorted(topic.partitions)):
        state = topic.partitions[number]
        x, y = place % size.columns * size.pitch, place // size.columns * size.pitch
        filled = f"M{x} {y + size.side / 2:g}h{size.side}"
        hollow = f"M{x} {y}h{size.side}v{size.side}h-{size.side}z"
        for broker in state.replicas:
            cell, kind = cells.setdefault(broker, {}), _kind(state, broker)
            cell.setdefault(kind, []).append(hollow if kind == "behind" else filled)
            if number in changed:
                cell.setdefault("changed", []).append(f"M{x} {y + size.side + size.mark / 2:g}h{size.side}")
    return cells


def _size_of(topic: TopicImage, image: MetadataImage) -> _Size:
    sizes = [size for most, size in _SIZES.items() if len(topic.partitions) <= most] or [_SMALLEST]
    return sizes[1] if image.partition_count >= LARGE and sizes[0] is _LARGEST else sizes[0]


def _drawing(topic: TopicImage, size: _Size, cell: Mapping[str, list[str]]) -> Element:
    """The replicas of a topic on one broker."""
    label = ", ".join(f"{len(cell[kind]):,} {text}" for kind, text in _WORDS.items() if kind in cell)
    drawn = [
        e("path", d="".join(cell[kind]), class_=kind, stroke_width=size.mark if kind == "changed" else size.side)
        for kind in (*_WORDS, "changed")
        if kind in cell
    ]
    height = -(-len(topic.partitions) // size.columns) * size.pitch
    return e(
        "svg", e("title", label) if label else None, *drawn, width=CELL_WIDTH, height=height,
        role="img", aria_label=label or "no replicas", class_="small" if size is not _LARGEST else None,
    )  # fmt: skip


_WORDS: Final = {
    "leader": "led here", "follower": "in sync", "behind": "not in sync", "leaderless": "without leader",
}  # fmt: skip


def _kind(state: PartitionRegistration, broker: int) -> str:
    if state.leader == NO_LEADER:
        return "leaderless"
    if state.leader == broker:
        return "leader"
    return "follower" if broker in state.isr else "behind"


def legend() -> Element:
    """What the squares mean."""
    items = []
    for kind, text in {**_WORDS, "changed": "changed"}.items():
        shape, width = {"changed": ("M1 10h10", 3), "behind": ("M1 1h10v10h-10z", None)}.get(kind, ("M1 6h10", 10))
        path = e("path", d=shape, stroke_width=width, class_=kind)
        square = e("svg", path, width=12, height=12, aria_hidden="true")
        items.append(e("span", square, text))
    return e("p", *items, class_="legend")


def _listed(partitions: Mapping[int, PartitionRegistration], changed: Collection[int]) -> Element:
    """The partitions in numbers; those in trouble first where there are too many."""
    order = sorted(partitions)
    if len(order) > LISTED_MAX:
        order.sort(key=lambda number: not is_behind(partitions[number]))
    rows = []
    for number in order[:LISTED_MAX]:
        state = partitions[number]
        leader = "none" if state.leader == NO_LEADER else str(state.leader)
        missing = [replica for replica in state.replicas if replica not in state.isr]
        rows.append(e(
            "tr",
            e("th", str(number), scope="row"),
            e("td", leader, class_="bad" if state.leader == NO_LEADER else None),
            e("td", _ids(state.replicas)), e("td", _ids(state.isr)), e("td", _ids(missing), class_="warn"),
            e("td", str(state.leader_epoch)),
            class_="changed" if number in changed else None,
        ))  # fmt: skip
    titles = ("Partition", "Leader", "Replicas", "In sync", "Under-replicated", "Leader epoch")
    head = e("thead", e("tr", *(e("th", title, scope="col") for title in titles)))
    left = len(order) - len(rows)
    return e("div", e("table", head, e("tbody", *rows)), e("p", f"and {left:,} more") if left else None)


def _ids(brokers: Iterable[int]) -> str:
    return " ".join(map(str, brokers))
