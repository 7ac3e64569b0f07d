"""Generates the manual's tables of fault rule options, named faults, built-in schedules and HTTP routes."""

from collections.abc import Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Final

from pykraft.chaos import faults
from pykraft.chaos.schedule import load_schedule, shipped_names
from pykraft.faults.kinds import KINDS, ON, RuleOptions
from pykraft.testing.http.brokers import BROKERS
from pykraft.testing.http.migration import DRIVING
from pykraft.testing.http.records import RECORDS
from pykraft.testing.http.replay import REPLAY
from pykraft.testing.http.routes import Route
from pykraft.testing.http.serve import all_tables
from tools.generators import page_parts
from tools.generators.page_parts import table

DOCS: Final = Path(__file__).parents[2] / "docs"


def rules(words: RuleOptions) -> str:
    return table(
        "option | value | meaning", ((f"`{name}`", form.value, meaning) for name, (form, meaning) in words.items())
    )


def render_options(page: str) -> str:
    """Return `page` with regenerated tables of the fault rules' options: the shared ones, then those of each kind."""
    words = [kind.words for kind in KINDS.values()]
    common = {name: word for name, word in words[0].items() if all(each.get(name) == word for each in words)}
    kinds = [f"### Every rule\n\n{rules(common)}"]
    for kind in KINDS.values():
        own = {name: word for name, word in kind.words.items() if name not in common}
        shared = [name for name, word in own.items() if kind is not ON and ON.words.get(name) == word]
        also = f" As in `on`: {', '.join(f'`{name}`' for name in shared)}." if shared else ""
        rest = {name: word for name, word in own.items() if name not in shared}
        kinds.append(f"### `{kind.name}`\n\n{kind.meaning}{also}\n\n{rules(rest)}")
    return page_parts.put(page, "words", "\n\n".join(kinds))


def render_routes(page: str) -> str:
    """Return `page` with regenerated tables of the HTTP routes of a controller and of a migration."""
    tables = (
        f"### {routes.title}\n\n{table('route | arguments | effect', map(_route, routes))}" for routes in all_tables()
    )
    page = page_parts.put(page, "migration", table("route | arguments | effect", map(_route, DRIVING)))
    return page_parts.put(page, "requests", "\n\n".join(tables))


def render_more_routes(routes: Iterable[Route], page: str) -> str:
    """Return `page` with a regenerated table of the given HTTP routes, except those under /inject/."""
    own = (each for each in routes if not each.path.startswith("/inject/"))  # faults.md has those.
    return page_parts.put(page, "requests", table("route | arguments | effect", map(_route, own)))


def render_chaos(page: str) -> str:
    """Return `page` with a regenerated table of the shipped fault schedules."""
    schedules = ((f"`{name}`", load_schedule(name).description) for name in shipped_names())
    return page_parts.put(page, "schedules", table("name | what happens", schedules))


def render_faults(page: str) -> str:
    """Return `page` with regenerated tables of the fault rule options and of the injectable faults."""
    return page_parts.put(
        render_options(page), "faults", table("fault | options | effect", map(_fault, faults.FAULTS.values()))
    )


def _fault(kind: type[faults.Fault]) -> tuple[str, str, str]:
    base = next((each for each in (faults.Comeback, faults.OfBroker) if issubclass(kind, each)), faults.Fault)
    own = [f"`{name}`" for name in kind.__struct_fields__ if name == "broker" or name not in base.__struct_fields__]
    return f"`{kind.name}`" + r" \*" * (base is faults.Comeback), ", ".join(own), faults.summary(kind)


def _route(route: Route) -> tuple[str, str, str]:
    names = [f"`{name}`" for name in route.fields if not route.is_in_path(name)]
    if route.path.strip("/") in KINDS:
        names = ["[as in Python](faults.md)"]
    elif route.is_open:
        names = [f"`{name}`" for name in ("since", "wait_s", "count") if name in route.fields] + ["filters"]
    return f"`{route.method} {route.path}`", ", ".join(names), route.summary


PAGES: Final[dict[Path, Callable[[str], str]]] = {
    DOCS / "reference/faults.md": render_faults,
    DOCS / "reference/control-api.md": render_routes,
    DOCS / "reference/chaos.md": render_chaos,
    DOCS / "reference/cluster.md": partial(render_more_routes, [*RECORDS, *BROKERS]),
    DOCS / "reference/replay.md": partial(render_more_routes, REPLAY),
}
