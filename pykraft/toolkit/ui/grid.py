"""Draws partitions as a grid: a column for each broker, a row for each topic, and a square for each replica.

A partition has the same position in every cell of its row. Out-of-sync replicas are hollow, so a broker that has fallen
behind appears as a column of hollow squares. If there are too many partitions for squares, each cell is a stacked bar
of replica states instead.
"""

from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping
from functools import cache, lru_cache
from itertools import islice, product
from typing import Final, NamedTuple

from pykraft.common.wording import counted
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, BrokerRegistration, PartitionRegistration, TopicImage
from pykraft.toolkit.log.diagnosis.broker_health import Event
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.records.formatting import TONES, UNFENCED, broker_state
from pykraft.toolkit.log.timeline.changes import target_replicas
from pykraft.toolkit.ui.address import ClusterAddress as Address
from pykraft.toolkit.ui.elements import Element, Node, e
from pykraft.toolkit.ui.paging import page_at, pager

SQUARES_MAX: Final = 20_000
"""The most replicas on one page of the grid, unless a single topic has more."""
TOPICS_MAX: Final = 30
LISTED_MAX: Final = 200
"""The most partitions on one page of an expanded topic's table."""
PITCH: Final = 14
"""The distance in pixels from the start of one replica's square in the grid to the start of the next."""
SIDE: Final = 10
MARK: Final = 3
"""The thickness in pixels of the underline that marks a changed replica."""
COLUMNS_WIDTH: Final = 630
"""The total width of the broker columns in pixels, for a window 1280 pixels wide."""
CELL_WIDTH_MAX: Final = 112
CELL_WIDTH_MIN: Final = 15
WIDE_BROKERS_MAX: Final = 8
"""With more brokers than this, the columns are narrow and show only the broker id and vertical bars."""
UPRIGHT_ID_MAX: Final = 99
"""The highest broker id that fits a narrow column's heading. If any id is higher, all headings are rotated."""
BAR_HEIGHT: Final = 18
SQUARES_PARTITIONS_MAX: Final = 300
"""If the selected topics have more partitions than this, cells show bars instead of one square per replica."""


class Cluster(NamedTuple):
    """The cluster state that the partition grid shows.

    The grid underlines all replicas of the partitions that `delta` changed. `states` maps each broker id to a state
    such as fenced.
    """

    image: MetadataImage
    delta: MetadataDelta
    states: Mapping[int, str]
    health: HealthTracker


Kept = dict[Hashable, tuple[Hashable, list[Element]]]
"""A cache of rendered elements, each with the inputs that it depends on.

The key is a broker id, or a topic id and whether its replicas are drawn as squares.
"""


def forget(kept: Kept, topic_ids: Iterable[bytes]) -> None:
    """Remove the rendered elements of these topics from the cache `kept`."""
    for key in product(topic_ids, (False, True)):
        kept.pop(key, None)


def grid(cluster: Cluster, address: Address, kept: Kept) -> Iterator[Node]:
    """Render the partition grid: a column for each broker, unhealthy ones first, and a row for each selected topic."""
    image, delta, states, health = cluster
    state = {
        key: states.get(key) or broker_state(image.brokers.get(key)) for key in {*image.brokers, *+image.isr_counts}
    }
    troubled = [each.example.state for each in health.unhealthy(image)]
    lagging = {key for each in troubled for key in each.replicas if key not in each.isr + each.adding_replicas}
    calm = state.keys() - lagging - {key for key, event in health.brokers.events if event is Event.FLAPPING}
    brokers = tuple(sorted(state, key=lambda key: (state[key] == UNFENCED, key in calm, key)))
    is_narrow = len(brokers) > WIDE_BROKERS_MAX
    width = max(CELL_WIDTH_MIN, min(CELL_WIDTH_MAX, COLUMNS_WIDTH // max(1, len(brokers)) - (3 if is_narrow else 18)))

    def made(key: Hashable, facts: Hashable, make: Iterator[Element]) -> list[Element]:
        if key not in kept or kept[key][0] != facts:
            kept[key] = facts, [*make]
        return kept[key][1]

    chosen = _chosen(cluster, address)
    first = page_at(address.skip, len(chosen), TOPICS_MAX).start
    shown = _page(chosen[first:])
    rows, heads = [], []
    by_id = tuple(sorted(brokers))  # Cells are cached in id order, since the column order often changes.
    order = [by_id.index(key) + 1 for key in brokers]
    has_squares = not is_narrow and sum(len(topic.partitions) for topic in chosen) <= SQUARES_PARTITIONS_MAX
    for topic in shown:
        facts = by_id, topic.id in delta.topics
        row, *opened = made((topic.id, has_squares), facts, _rows(topic, has_squares, width, delta, by_id, address))
        rows += [e("tr", row.children[0], *(row.children[at] for at in order)), *opened]
    for key in brokers:
        counts = image.leader_counts.get(key, 0), image.isr_counts.get(key, 0)
        head = _Head(key, image.brokers.get(key), state[key], *counts, key in delta.brokers, is_narrow, key in calm)
        heads += made(key, head, _broker(head, address))
    table = e(
        "table",
        e("thead", e("tr", e("th", "Topic", scope="col"), *heads)),
        e("tbody", *rows),
        class_="grid" if not is_narrow else "grid narrow turned" if max(brokers) > UPRIGHT_ID_MAX else "grid narrow",
    )
    yield legend()
    yield e("div", table, class_="wide")
    if not chosen:
        nothing = "No topic matches the filter at this point." if image.topics_by_name else "There are no topics yet."
        yield e("p", nothing, class_="empty")
    numbers = range(first, first + len(shown))
    if pages := pager("Topics", numbers, len(chosen), TOPICS_MAX, lambda skip: address.link(skip=skip)):
        yield pages


def _chosen(cluster: Cluster, address: Address) -> list[TopicImage]:
    topics, part = cluster.image.topics_by_name, address.topic.lower()
    names: Iterable[str] = topics
    if address.only:
        groups = cluster.health.unhealthy(cluster.image)
        matching = (each for one, each in groups if (one.under_replicated if address.only == "behind" else one.offline))
        names = {each.topic for members in matching for each in members}
    return [topics[name] for name in sorted(names) if not part or part in name.lower()]


def _page(topics: Iterable[TopicImage]) -> list[TopicImage]:
    """Return as many of the first topics as fit on one page of the grid."""
    shown: list[TopicImage] = []
    squares = 0
    for topic in topics:
        squares += len(topic.partitions) * sum(len(each.replicas) for each in islice(topic.partitions.values(), 1))
        if shown and (squares > SQUARES_MAX or len(shown) == TOPICS_MAX):
            break
        shown.append(topic)
    return shown


class _Head(NamedTuple):
    key: int
    broker: BrokerRegistration | None
    state: str
    leads: int
    in_sync: int
    is_changed: bool
    is_narrow: bool
    is_calm: bool


def _broker(head: _Head, address: Address) -> Iterator[Element]:
    key, broker, state = head.key, head.broker, head.state
    # A fenced broker stays in an ISR only as its last member.
    is_serving = broker is not None and not broker.fenced
    facts = [f"rack {broker.rack}"] if broker is not None and broker.rack else []
    facts += [f"leads {head.leads:,}"] if is_serving or head.leads else []
    facts += [f"{'in sync' if is_serving else 'last in ISR'} {head.in_sync:,}"] if is_serving or head.in_sync else []
    listeners = [] if broker is None else [f"{first.host}:{first.port}" for first in broker.listeners[:1]]
    title, link = f"Broker {key}: {', '.join((state, *facts, *listeners))}", address.of_broker(key)
    parts = [e("b", e("a", f"Broker {key}", href=link)), e("span", state, class_=TONES.get(state))]
    parts += [e("small", e("bdi", fact)) for fact in facts]
    if head.is_narrow:
        parts = [
            e(
                "a",
                str(key),
                href=link,
                aria_label=title,
                class_=TONES.get(state, "" if state == UNFENCED and head.is_calm else "warn"),
            )
        ]
    yield e("th", *parts, scope="col", title=title, class_="changed" if head.is_changed else None)


def _rows(
    topic: TopicImage, has_squares: bool, width: int, delta: MetadataDelta, brokers: Collection[int], address: Address
) -> Iterator[Element]:
    """Yield a topic's row of the grid, and the details of its partitions if the user has expanded the topic."""
    is_open = topic.name == address.opened
    link = address.link(opened="" if is_open else topic.name, listed=0)
    name = e("a", e("bdi", topic.name), href=link, aria_expanded="true" if is_open else "false", title=topic.name)
    change = delta.topics.get(topic.id)
    changed: Collection[int] = () if change is None else change.partitions
    if has_squares:
        found = _cells(topic, width // PITCH, changed)
        cells = [e("td", _drawing(topic, width, found.get(key, {}))) for key in brokers]
    else:
        cells = [*_bars(topic, width, changed, brokers)]
    size = e("small", f"{len(topic.partitions):,}", title=counted(len(topic.partitions), "partition"))
    yield e("tr", e("th", e("div", name, size), scope="row"), *cells)
    if is_open:
        yield e("tr", e("td", _listed(topic, changed, address), colspan=len(brokers) + 1, class_="opened"))


def _bars(topic: TopicImage, width: int, changed: Collection[int], brokers: Collection[int]) -> Iterator[Element]:
    states = topic.partitions
    counts = Counter([(broker, _kind(state, broker)) for state in states.values() for broker in state.replicas])
    touched = {broker for number in changed if number in states for broker in states[number].replicas}
    for key in brokers:
        yield _bar(
            tuple(counts.get((key, kind), 0) for kind in _WORDS), width, key in touched, len(brokers) > WIDE_BROKERS_MAX
        )


@lru_cache(4096)
def _bar(counts: tuple[int, ...], width: int, is_changed: bool, is_upright: bool) -> Element:
    """Draw the states of a topic's replicas on one broker as a stacked bar.

    Each segment has a minimum size, so that a single unhealthy replica stays visible.
    """
    found = {kind: count for kind, count in zip(_WORDS, counts, strict=True) if count}
    label = ", ".join(f"{count:,} {_WORDS[kind]}" for kind, count in found.items())
    height = BAR_HEIGHT if is_upright else SIDE + 2
    least, at, drawn = 4, 0.0, []
    for kind, count in found.items():
        part = least + ((height if is_upright else width) - least * len(found)) * count / sum(counts)
        x, y, w, h = (0.0, at, width, part) if is_upright else (at, 0.0, part, height)
        if kind == "behind":
            drawn.append(e("path", d=f"M{x + 1:.1f} {y + 1:.1f}h{w - 2:.1f}v{h - 2:.1f}h-{w - 2:.1f}z", class_=kind))
        else:
            drawn.append(e("path", d=f"M{x:.1f} {y + h / 2:.1f}h{w:.1f}", class_=kind, stroke_width=f"{h:.1f}"))
        at += part
    if is_changed:
        drawn.append(e("path", d=f"M0 {height + MARK}h{width}", class_="changed", stroke_width=MARK))
    return e("td", _svg(label, drawn, width, height))


def _cells(topic: TopicImage, columns: int, changed: Collection[int]) -> dict[int, dict[str, list[str]]]:
    """Return the SVG paths of a topic's replica squares, by broker id and replica state."""
    cells: dict[int, dict[str, list[str]]] = {}
    for place, number in enumerate(sorted(topic.partitions)):
        state = topic.partitions[number]
        x, y = place % columns * PITCH, place // columns * PITCH
        filled = f"M{x} {y + SIDE / 2:g}h{SIDE}"
        hollow = f"M{x + 1} {y + 1}h{SIDE - 2}v{SIDE - 2}h-{SIDE - 2}z"
        for broker in state.replicas:
            cell, kind = cells.setdefault(broker, {}), _kind(state, broker)
            cell.setdefault(kind, []).append(hollow if kind == "behind" else filled)
            if number in changed:
                cell.setdefault("changed", []).append(f"M{x} {y + SIDE + MARK / 2:g}h{SIDE}")
    return cells


def _drawing(topic: TopicImage, width: int, cell: Mapping[str, list[str]]) -> Element:
    """Draw a topic's replicas on one broker as an SVG of squares."""
    label = ", ".join(f"{len(cell[kind]):,} {text}" for kind, text in _WORDS.items() if kind in cell)
    drawn = [
        e("path", d="".join(cell[kind]), class_=kind, stroke_width=MARK if kind == "changed" else SIDE)
        for kind in (*_WORDS, "changed")
        if kind in cell
    ]
    return _svg(label, drawn, width, -(-len(topic.partitions) // (width // PITCH)) * PITCH)


def _svg(label: str, drawn: Iterable[Element], width: int, height: int) -> Element:
    title = e("title", label) if label else None
    return e("svg", title, *drawn, width=width, height=height, role="img", aria_label=label or "no replicas")


_WORDS: Final = {
    "leader": "led here",
    "follower": "in sync",
    "behind": "not in sync",
    "leaderless": "without leader",
}


def _kind(state: PartitionRegistration, broker: int) -> str:
    if state.leader == NO_LEADER:
        return "leaderless"
    if state.leader == broker:
        return "leader"
    return "follower" if broker in state.isr else "behind"


@cache
def legend() -> Element:
    """Render the legend of the partition grid."""
    items = []
    for kind, text in {**_WORDS, "changed": "changed"}.items():
        shape, width = {"changed": ("M1 10h10", 3), "behind": ("M1 1h10v10h-10z", None)}.get(kind, ("M1 6h10", 10))
        path = e("path", d=shape, stroke_width=width, class_=kind)
        square = e("svg", path, width=12, height=12, aria_hidden="true")
        items.append(e("span", square, text))
    return e("p", *items, class_="legend")


def _listed(topic: TopicImage, changed: Collection[int], address: Address) -> Element:
    """Render the table of a topic's partitions. If not all fit, the under-replicated ones come first."""
    partitions = topic.partitions
    order = sorted(partitions)
    if len(order) > LISTED_MAX:
        order.sort(key=lambda number: len(partitions[number].isr) >= len(partitions[number].replicas))
    rows, shown = [], page_at(address.listed, len(order), LISTED_MAX)
    for number in order[shown.start : shown.stop]:
        state = partitions[number]
        leader = "none" if state.leader == NO_LEADER else str(state.leader)
        missing = [replica for replica in state.replicas if replica not in state.isr]
        moving = e("span", f" reassigning to {_ids(target_replicas(state))}", class_="warn")
        rows.append(
            e(
                "tr",
                e("th", e("a", str(number), href=address.of_topic(topic.name, number)), scope="row"),
                e("td", leader, class_="bad" if state.leader == NO_LEADER else None),
                e("td", _ids(state.replicas), moving if state.is_reassigning else None),
                e("td", _ids(state.isr)),
                e("td", _ids(missing), class_="warn"),
                e("td", str(state.leader_epoch)),
                class_="changed" if number in changed else None,
            )
        )
    titles = ("Partition", "Leader", "Replicas", "In sync", "Under-replicated", "Leader epoch")
    head = e("thead", e("tr", *(e("th", title, scope="col") for title in titles)))
    pages = pager("Partitions", shown, len(order), LISTED_MAX, lambda listed: address.link(listed=listed))
    return e("div", e("table", head, e("tbody", *rows)), pages)


def _ids(brokers: Iterable[int]) -> str:
    return " ".join(map(str, brokers))
