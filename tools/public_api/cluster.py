"""Lists the public interfaces of `pykraft cluster`.

These are its `ready` event, its default settings, the routes in its OpenAPI document, and the output of the commands
that need a running cluster.
"""

from __future__ import annotations

import json
import tempfile
from collections.abc import Iterator
from http import HTTPStatus
from pathlib import Path
from typing import Any

from tools.public_api import Listing, commands
from tools.public_api.members import find
from tools.public_api.outputs import printed
from tools.public_api.samples import TIMEOUT_S, keys, run, send, started


def listing() -> Listing:
    if "pykraft cluster" not in commands.listing():
        return {}
    arguments = ("--port", 0, "--control", "127.0.0.1:0", "--topic", "orders", "--json")
    with tempfile.TemporaryDirectory() as directory, started("cluster", *arguments) as events:
        ready = next(event for event in events if event["event"] == "ready")
        control = ("--control", ready["control"])
        live = ("--bootstrap-controller", json.loads(send(ready["control"], "GET", "/")[1])["listener"])
        records = _records(ready["control"])
        run("faults", "add", *control, "on", "api=Produce", "drop=true", "optional=true")
        found = printed(
            ("faults wait", *control, 1),
            *((f"faults {name}", *control) for name in ("mark", "check", "reset")),
            ("log fetch", *live, "--to", Path(directory, "fetched")),
        )
        document = json.loads(send(ready["control"], "GET", "/openapi.json")[1])
    return found | records | keys("cluster event ready", [ready]) | _defaults() | dict(routes(document))


def _records(control: str) -> Listing:
    """List the JSON keys in the responses to POST /records and GET /records, if the release has these routes."""
    record = {"topic": "orders", "key": "7", "value": "tea", "headers": {"trace": "1"}, "wait_s": TIMEOUT_S}
    status, written = send(control, "POST", "/records", record)
    if status == HTTPStatus.NOT_FOUND:
        return {}
    assert status == HTTPStatus.OK, written
    _, read = send(control, "GET", f"/records?topic=orders&count=1&wait_s={TIMEOUT_S}")
    return keys("written record", [json.loads(written)]) | keys("read records", [json.loads(read)])


def _defaults() -> Listing:
    layout = find("pykraft.testing.cluster_layout")
    defaults = {**layout.DEFAULTS, "broker.session.timeout.ms": layout.SESSION_TIMEOUT_MS}
    return {f"default {key}": f"= {value}" for key, value in defaults.items()}


def routes(document: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the API listing entries for the routes of an OpenAPI document.

    A route has one entry with its required arguments, and one for each parameter, body field and response field.
    """
    for path, methods in document["paths"].items():
        for method, operation in methods.items():
            route = f"{method.upper()} {path}"
            parameters = operation.get("parameters", ())
            body = _schema(operation.get("requestBody", {}), document)
            required = [each["name"] for each in parameters if each.get("required")] + body.get("required", [])
            yield route, " ".join(["requires", *sorted(required)])
            yield from ((f"{route} ?{each['name']}", "") for each in parameters)
            yield from ((f"{route} body {each}", "") for each in _fields(body, document))
            response = _schema(operation["responses"].get("200", {}), document)
            yield from ((f"{route} response {each}", "") for each in _fields(response, document))


def _schema(message: dict[str, Any], document: dict[str, Any]) -> dict[str, Any]:
    return _resolved(message.get("content", {}).get("application/json", {}).get("schema", {}), document)


def _resolved(schema: dict[str, Any], document: dict[str, Any]) -> dict[str, Any]:
    name = schema.get("$ref", "").rpartition("/")[2]
    return dict(document["components"]["schemas"][name]) if name else schema


def _fields(schema: dict[str, Any], document: dict[str, Any], path: str = "") -> Iterator[str]:
    """Yield the jq-style path of every field in a JSON schema, and the allowed values of each enum field."""
    schema = _resolved(schema, document)
    yield from (f"{path} {value}" for value in schema.get("enum", ()))
    for each in schema.get("anyOf", ()):
        yield from _fields(each, document, path)
    if isinstance(items := schema.get("items"), dict):
        yield from _fields(items, document, f"{path}[]")
    for name, each in schema.get("properties", {}).items():
        yield f"{path}.{name}"
        yield from _fields(each, document, f"{path}.{name}")
