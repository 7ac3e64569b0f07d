"""Lists a running controller's public interfaces: events, HTTP routes, fault rule options, metrics and UI links."""

from __future__ import annotations

import ast
import inspect
import json
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, TypeAlias
from urllib.parse import urlsplit

import trio

from tools.public_api import Listing, commands
from tools.public_api.members import find
from tools.public_api.outputs import printed
from tools.public_api.samples import TIMEOUT_S, keys, send, started

Options: TypeAlias = dict[str, Any]

ANY_PORT: Final = "127.0.0.1:0"

_FREQUENCY: Final[list[Options]] = [{"times": 2}, {"nth": 2}, {"every": 2}, {"probability": 0.5}, {"optional": True}]
_MATCH: Final[list[Options]] = [{"broker": 9}, {"version": 0}, {"client_id": "c"}]
_WAIT: Final[list[Options]] = [{"delay_s": 0.5}, {"hold": True}]
RULES: Final[dict[str, tuple[Options, list[Options]]]] = {
    "on": (
        {"api": "Fetch", "broker": 9},
        [
            *({"close": True} | each for each in (*_FREQUENCY, *_MATCH)),
            *_WAIT,
            {"lose_response": True},
            {"error": "NOT_LEADER_OR_FOLLOWER", "topic": "orders", "partition": 0},
            *({"corrupt": part} for part in ("crc", "length", "offset", "epoch")),
            *({name: {"throttle_time_ms": 1}} for name in ("respond", "change")),
            {"error": "NOT_CONTROLLER"},
            {"drop": True},
            {"truncate": 3},
            {"change_request": {"max_wait_ms": 1}},
        ],
    ),
    "on_zookeeper": (
        {"path": "/none", "error": "ConnectionLoss"},
        [
            *_FREQUENCY,
            *_WAIT,
            *({"op": op} for op in ("get", "children", "acl", "create", "set", "delete", "check", "exists", "multi")),
            {"op": "multi", "applied": True},
            {"op": "get", "stale": True, "error": None},
        ],
    ),
    "on_disk": (
        {"path": "none", "error": "EIO"},
        [
            *_FREQUENCY,
            *_WAIT,
            *({"op": op} for op in ("append", "fsync", "replace", "snapshot", "delete")),
            *({"error": error} for error in ("ENOSPC", "EDQUOT", "EFBIG", "EROFS", "EACCES")),
        ],
    ),
    "crash": (
        {"at": "reply", "nth": 1_000_000},
        [
            *({"api": "Vote"} | each for each in _MATCH),
            *({"at": point} for point in ("append", "fsync", "commit", "zookeeper-write")),
            {"before": True},
            {"probability": 0.5, "nth": None, "api": "Vote"},
            {"optional": True},
            {"at": "zookeeper-write", "path": "/none"},
        ],
    ),
}
"""Sample fault rules by kind, as (options shared by the samples, a list of each sample's own options).

A sample removes a shared option by setting it to None. None of the sample rules ever fires.
"""

LINKS: Final = (
    "at=1",
    "step=0",
    "since=1",
    "topic=orders",
    "opened=orders",
    "skip=1",
    "only=behind",
    "only=leaderless",
    *(f"tab={tab}" for tab in ("partitions", "configs", "quotas", "acls", "users", "nodes", "quorum", "migration")),
    *(f"page=requests&{each}" for each in ("at=0", "who=x", "api=Fetch", "only=errors", "only=rare", "only=records")),
)


def listing() -> Listing:
    known = commands.listing()
    flags = [flag for flag in ("--control", "--metrics", "--ui") if f"pykraft controller {flag}" in known]
    arguments = [word for flag in flags for word in (flag, ANY_PORT)]
    with (
        tempfile.TemporaryDirectory() as data,
        started("controller", "--listen", ANY_PORT, "--data", data, *arguments) as events,
    ):
        ready = next(event for event in events if event["event"] == "ready")
        found = keys("printed event ready", [ready]) | dict.fromkeys(_events(), "")
        if flags:
            found |= trio.run(_with_broker, ready)
    return found


def _events() -> Iterator[str]:
    """Yield an API listing entry for each field of each event type that a controller can emit."""
    table = find("pykraft.server.events:EVENTS")
    pairs = _emitted() if table is None else [(name, event.fields) for name, event in table.items()]
    return (f"event {name} .{field}" for name, fields in pairs for field in fields)


def _emitted() -> Iterator[tuple[str, list[str | None]]]:
    """Find event names and fields by scanning the server's source for `emit` calls.

    This is the fallback for releases that lack `pykraft.server.events.EVENTS`.
    """
    for path in Path(find("pykraft.server").__file__).parent.glob("*.py"):
        for node in ast.walk(ast.parse(path.read_text())):
            match node:
                case ast.Call(ast.Attribute(attr="emit" | "_emit"), [ast.Constant(str(name))], keywords):
                    yield name, [each.arg for each in keywords]


async def _with_broker(ready: dict[str, str]) -> Listing:
    from pykraft.testing import SimulatedBroker

    with started("record", "--listen", ANY_PORT, "--to", ready["listener"], "--json") as lines:
        found = keys("record", [next(lines)])
    host, _, port = ready["listener"].rpartition(":")
    broker = SimulatedBroker(0, ready["cluster_id"], (host, int(port)))

    def probe() -> Listing:
        broker.wait_unfenced(TIMEOUT_S)
        broker.create_topic("orders")
        control = ready["control"]
        return _metrics(ready["metrics"]) | _links(ready["ui"]) | _rules(control) | _faults(control) | _routes(control)

    async with trio.open_nursery() as nursery:
        await nursery.start(broker.serve)
        found |= await trio.to_thread.run_sync(probe)
        nursery.cancel_scope.cancel()
    return found


def _metrics(address: str) -> Listing:
    from prometheus_client.parser import text_string_to_metric_families

    found = {f"GET {path}": f"= {send(address, 'GET', path)[0]}" for path in ("/metrics", "/healthz", "/readyz")}
    for family in text_string_to_metric_families(send(address, "GET", "/metrics")[1].decode()):
        for sample in family.samples:
            found[f"metric {sample.name}"] = f"= {family.type}"
            found |= {f"metric {sample.name} {{{label}}}": "" for label in sample.labels}
    return found


def _links(url: str) -> Listing:
    page = urlsplit(url)
    assert send(page.netloc, "GET", f"{page.path}view?unknown=1")[0] == 400, "the page accepts any link"
    return {f"link ?{link}": f"= {send(page.netloc, 'GET', f'{page.path}view?{link}')[0]}" for link in LINKS}


def _rules(address: str) -> Listing:
    """List the sample fault rules that the HTTP control API accepts. Every Python option of a rule needs a sample."""
    from pykraft.testing import Controller

    found: Listing = {}
    for kind, (shared, samples) in RULES.items():
        parameters = inspect.signature(getattr(Controller, kind)).parameters.values()
        options = {each.name for each in parameters if each.kind is not each.VAR_KEYWORD} - {"self", "when"}
        assert not (missing := options.difference(shared, *samples)), f"add a sample of {missing} to RULES[{kind!r}]"
        for sample in samples:
            rule = {name: value for name, value in (shared | sample).items() if value is not None}
            if send(address, "POST", f"/{kind}", rule)[0] == 200:
                found[f"rule {kind} {json.dumps(rule, sort_keys=True)}"] = ""
            send(address, "DELETE", "/rules")
    return found


def _routes(address: str) -> Listing:
    found: Listing = {}

    def listed(method: str, path: str, body: object = None, number: object = None) -> Any:
        status, content = send(address, method, path.replace("N", str(number)), body)
        document = json.loads(content or "null")
        found.update({f"{method} {path}": f"= {status}"} | keys(f"{method} {path}", [document]))
        return document

    for kind, (shared, samples) in RULES.items():
        number = listed("POST", f"/{kind}", shared | samples[0])["rule"]
    for path in ("/", "/rules", "/requests", "/events", "/brokers", "/topics"):
        listed("GET", path)
    listed("POST", "/rules/N/release", number=number)
    listed("DELETE", "/rules/N", number=number)
    listed("DELETE", "/rules")
    listed("POST", "/fence", {"broker": 0, "hold": True})
    listed("POST", "/unfence", {"broker": 0})
    listed("POST", "/migration/hold", {"before": "DUAL_WRITE"})
    for path in ("/migration/step", "/migration/go", "/restart"):
        listed("POST", path)
    return found


def _faults(address: str) -> Listing:
    control = ("--control", address)
    return printed(
        ("faults add", *control, "on", "api=Vote", "drop=true"),
        *((f"faults {name}", *control) for name in ("list", "requests", "events", "brokers", "topics", "clear")),
    )
