"""Tests that /openapi.json is valid and that its examples work.

Requests fuzzed from the schema must cause no status 500 and no response that violates the schema. With
PYKRAFT_PROFILE=nightly the fuzzer runs longer.
"""

import inspect
import re
from itertools import cycle
from urllib.parse import urlencode

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis.internal.conjecture import providers
from jsonschema import Draft202012Validator

from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.http.openapi import document
from pykraft.testing.http.rules import RULES
from pykraft.testing.http.serve import all_tables
from tests.support.profile import MANY_EXAMPLES, NIGHTLY
from tests.testing.http.process import remote

ROUTES = [route for table in all_tables() for route in table]
ENDS_CONTROLLERS = re.compile(r"/restart|/kill_leader|/partition|/controllers/.*|/on_disk|/crash")
"""Matches the routes that can trigger a controller election. Elections are slow, so these routes are fuzzed less."""
OVER_HTTP = {
    "requests": "list_requests",
    "wait_request": "list_requests",
    "wait_requests": "list_requests",
    "find_events": "list_events",
    "wait_event": "list_events",
    "wait_events": "list_events",
    "read": "read_image",
    "wait": "list_brokers",
    "wait_end": "list_controllers",
    "kill": "kill_controller",
    "stop": "stop_controller",
    "start": "start_controller",
}
"""Maps methods of the Python test API to their HTTP route names, where the two names differ."""
EXISTING = {"topic": "a", "partition": 0, "broker": 12, "node_id": 2}
"""The names and ids of existing resources. Half of the fuzzed requests use them, as random values would not match."""
ONLY_IN_PYTHON = {"ui", "of", "broker_gate"}


@pytest.fixture
def q(tmp_path):
    with remote(tmp_path, "--controllers", "3") as q:
        yield q


@pytest.fixture
def same_examples(monkeypatch):
    """Make Hypothesis's examples independent of the tests that ran earlier.

    By default it draws constants from all imported modules, and earlier tests determine which are imported.
    """
    monkeypatch.setattr(providers, "_get_local_constants", providers.Constants)
    monkeypatch.setattr(providers, "CONSTANTS_CACHE", {})


def validate(value, schema, described):
    Draft202012Validator({**schema, "components": described["components"]}).validate(value)


def test_every_method_of_a_handle_has_a_route():
    methods = {name for name, _ in inspect.getmembers(Quorum, inspect.isfunction) if not name.startswith("_")}
    names = {route.name for route in ROUTES}
    assert len(names) == len(ROUTES)
    assert {OVER_HTTP.get(name, name) for name in methods - ONLY_IN_PYTHON} - names == set()


@pytest.mark.integration
def test_every_example_fits_its_schema():
    described = document(all_tables())
    operations = [each for path in described["paths"].values() for each in path.values()]
    bodies = [each["requestBody"] for each in operations if "requestBody" in each]
    responses = [*(each["responses"]["200"] for each in operations), *described["components"]["responses"].values()]
    parameters = [each for operation in operations for each in operation["parameters"] if "example" in each]
    assert len(operations) == len(ROUTES)
    for each in [*(each["content"]["application/json"] for each in bodies + responses), *parameters]:
        validate(each["example"], each["schema"], described)


@pytest.mark.integration
def test_the_example_requests_for_fault_rules_and_set_up_succeed_when_sent_in_order(tmp_path):
    with remote(tmp_path) as c, c.brokers(2, 3):
        described = c.get("/openapi.json")
        for table in all_tables()[:3]:
            for route in table:
                if route.name in ("clear_rules", "remove_rule", "check"):
                    continue  # They would take rule 1 from the later examples, or wait for the crash.
                example = {name: value for name, value in route.example.items() if not route.is_in_path(name)}
                query = "" if route.has_body else f"?{urlencode(example)}".replace("False", "false")
                path = route.path.format_map(route.example) + query
                status, content = c.send(route.method, path, example if route.has_body else None)
                assert status == 200 or content.get("code") == "ELECTION_NOT_NEEDED", (route.name, content)
                if status == 200:
                    operation = described["paths"][route.path][route.method.lower()]
                    validate(content, operation["responses"]["200"]["content"]["application/json"]["schema"], described)


@pytest.mark.integration
@pytest.mark.timeout(3600 if NIGHTLY else 900)
def test_fuzzed_requests_cause_no_server_error_or_schema_violation(q, same_examples):
    import schemathesis
    from schemathesis.specs.openapi.checks import (
        content_type_conformance,
        response_schema_conformance,
        status_code_conformance,
    )

    schema = schemathesis.openapi.from_dict(q.get("/openapi.json"))
    schema.validate()
    statuses, turns = set(), cycle([True, False])

    def send(case):
        knows_the_cluster = next(turns)
        for arguments in (case.path_parameters, case.query, case.body):
            if not isinstance(arguments, dict):
                continue
            if "wait_s" in arguments and is_long(arguments["wait_s"]):
                arguments["wait_s"] = 0.001
            if knows_the_cluster:
                arguments.update(
                    {key: each for key, each in EXISTING.items() if type(arguments.get(key)) is type(each)}
                )
        response = case.call(base_url=f"http://{q.ready['control']}")
        assert response.status_code != 500, case.as_curl_command()
        checks = [status_code_conformance, content_type_conformance, response_schema_conformance]
        case.validate_response(response, checks=checks)
        statuses.add(response.status_code)
        if response.status_code == 200 and ENDS_CONTROLLERS.fullmatch(case.path):
            q.post("/reset")

    def fuzz(route):
        operation = schema[route.path][route.method]
        examples = (150 if MANY_EXAMPLES else 5) // (5 if ENDS_CONTROLLERS.fullmatch(route.path) else 1)
        can_be_invalid = route.fields and route.name != "delete_topic"  # Any text is a valid part of a path.
        for mode in schemathesis.GenerationMode if can_be_invalid else [schemathesis.GenerationMode.POSITIVE]:
            seeded = settings(
                max_examples=examples if route.fields else 1,
                database=None,
                phases=[Phase.generate],
                suppress_health_check=list(HealthCheck),
            )
            seeded(given(operation.as_strategy(generation_mode=mode))(lambda case: send(case)))()
        q.succeed("DELETE", "/rules")

    for route in RULES:  # Before the brokers start: a broker may end because of a random error.
        fuzz(route)
    with q.brokers(12, 13):
        q.post("/topics", name="a", assignments=[[12, 13]])
        for route in ROUTES:
            if route not in RULES:
                fuzz(route)
    assert statuses >= {200, 400, 404, 409}


def is_long(wait_s):
    try:
        return 0.001 < float(wait_s) <= 600
    except TypeError, ValueError, OverflowError:
        return isinstance(wait_s, list)  # Of a repeated parameter, the last value counts.
