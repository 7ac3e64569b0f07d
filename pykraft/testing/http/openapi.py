"""Describes tables of routes as an OpenAPI 3.1 document."""

from collections.abc import Sequence
from http import HTTPStatus
from types import NoneType
from typing import Any, Final

import msgspec

import pykraft
from pykraft.testing.http.responses import Error, Json
from pykraft.testing.http.routes import Route, Routes

_COMPONENT: Final = "#/components/schemas/"
_ERRORS: Final = {
    HTTPStatus.BAD_REQUEST: "An argument is wrong. The text names the nearest right word.",
    HTTPStatus.UNAUTHORIZED: "The control interface has a token, and the request lacks it.",
    HTTPStatus.FORBIDDEN: "Without a token, the URL must name a loopback address, and no web page may send requests.",
    HTTPStatus.NOT_FOUND: "There is no such item, or a wait has run out. The text says what there is instead.",
    HTTPStatus.CONFLICT: "The controller rejects the operation with the Kafka error in `code`, or a rule has failed.",
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE: "The body is too large.",
    HTTPStatus.SERVICE_UNAVAILABLE: "No controller runs or is active.",
}


def document(tables: Sequence[Routes]) -> Json:
    """Return the OpenAPI document for all routes in `tables`."""
    routes = [(table.title, route) for table in tables for route in table]
    types = [Error, *(each for _, route in routes for each in (route.arguments, _response_type(route)))]
    (error, *schemas), components = msgspec.json.schema_components(types, ref_template=_COMPONENT + "{name}")
    paths: dict[str, Json] = {}
    for (title, route), arguments, response in zip(routes, schemas[::2], schemas[1::2], strict=True):
        example = _example(response, components)
        paths.setdefault(route.path, {})[route.method.lower()] = {
            "operationId": route.name,
            "tags": [title],
            "summary": route.summary,
            "description": route.description,
            **_input(route, _resolved(arguments, components)),
            "responses": {
                "200": {"description": "Success.", "content": _content(response, example)},
                **{str(status.value): {"$ref": f"#/components/responses/{status.value}"} for status in _ERRORS},
            },
        }
    for arguments in schemas[::2]:  # They are spread over parameters and bodies.
        components.pop(arguments["$ref"].removeprefix(_COMPONENT), None)
    failure = _content(error, _example(error, components))
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "pykraft control interface",
            "version": pykraft.__version__,
            "description": "Injects faults into KRaft controllers, waits for requests and events, and sets up topics.",
        },
        "security": [{}, {"token": []}],
        "paths": paths,
        "components": {
            "schemas": components,
            "responses": {str(each.value): {"description": text, "content": failure} for each, text in _ERRORS.items()},
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _response_type(route: Route) -> Any:
    return Json if route.response is NoneType else route.response


def _resolved(schema: Json, components: Json) -> Json:
    found: Json = components[schema["$ref"].removeprefix(_COMPONENT)] if "$ref" in schema else schema
    return found


def _content(schema: Json, example: object) -> Json:
    return {"application/json": {"schema": schema, "example": example}}


def _input(route: Route, arguments: Json) -> Json:
    """Return the parameters and the body of a route, from the schema of its arguments."""
    parameters, body = [], {}
    for name, schema in arguments["properties"].items():
        if route.has_body and not route.is_in_path(name):
            body[name] = schema
            continue
        parameters.append(
            {
                "name": name,
                "in": "path" if route.is_in_path(name) else "query",
                "required": name in arguments["required"],
                "description": schema.get("description", ""),
                "schema": _without_null(schema),
                **({"example": route.example[name]} if name in route.example else {}),
            }
        )
    operation: Json = {"parameters": parameters}
    if body:
        required = [name for name in arguments["required"] if name in body]
        schema = {"type": "object", "properties": body, "required": required, "additionalProperties": route.is_open}
        example = {name: value for name, value in route.example.items() if not route.is_in_path(name)}
        operation["requestBody"] = {"required": bool(required), "content": _content(schema, example)}
    return operation


def _without_null(schema: Json) -> Json:
    """Remove null from the schema of a URL parameter, where an optional value is omitted instead."""
    others = [each for each in schema.get("anyOf", ()) if each != {"type": "null"}]
    plain = {key: value for key, value in schema.items() if value is not None}
    if len(others) == 1:
        del plain["anyOf"]
        plain |= others[0]
    return plain


def _example(schema: Json, components: Json) -> object:
    """Return an example value for a JSON schema: its own first example, or one built from its items or fields."""
    if "examples" in schema:
        return schema["examples"][0]
    schema = _resolved(schema, components)
    if "items" in schema:
        return [_example(schema["items"], components)]
    if "anyOf" in schema:
        return _example(schema["anyOf"][0], components)
    if isinstance(values := schema.get("additionalProperties"), dict):
        return {"0": _example(values, components)}
    fields = schema.get("properties", {})
    shown = [name for name in fields if name in schema.get("required", ()) or "examples" in fields[name]]
    found = {name: _example(fields[name], components) for name in shown}
    return {"string": "", "integer": 0, "number": 0, "boolean": False}.get(schema.get("type", ""), found)
