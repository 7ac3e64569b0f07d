"""Lists the public interfaces of `pykraft chaos`, named faults, secured clusters and log replay."""

from __future__ import annotations

import json
import re
import sys
import tempfile
from contextlib import chdir
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

from tools.public_api import Listing, commands
from tools.public_api.cluster import routes
from tools.public_api.members import find
from tools.public_api.outputs import INCIDENT, printed
from tools.public_api.samples import RECORDED_LOG, SCHEDULE, keys, send, started

VALUES: Final = ("bootstrap_servers", "java_properties", "librdkafka_properties")
APPLICATION: Final = """
import json, os, sys, time, confluent_kafka
PREFIXES = ("KAFKA_", "PYKRAFT_INSTANCE")
json.dump([sys.argv[1:], {k: v for k, v in os.environ.items() if k.startswith(PREFIXES)}], open("given.json", "w"))
producer = confluent_kafka.Producer(dict(line.strip().split("=", 1) for line in open(sys.argv[3])))
deadline = time.monotonic() + 60
while len(producer.list_topics("orders", 60).topics["orders"].partitions) < 2 and time.monotonic() < deadline:
    producer.produce("orders", "tea")
    producer.flush(60)
    time.sleep(0.05)
sys.exit(3)
"""
"""The source of a sample application for `pykraft chaos` to run.

It produces until the fault schedule adds a partition. It then exits with 3, so that the report has a finding.
"""


def listing() -> Listing:
    if "pykraft chaos" not in commands.listing():
        return {}
    with tempfile.TemporaryDirectory() as directory, chdir(directory):
        return (
            _chaos()
            | _input_placeholders()
            | _secured_cluster()
            | _replay()
            | printed(
                ("log schedule", INCIDENT / "follower", "--from", 100),
                ("log diagnose (risks)", "--risks", RECORDED_LOG),
            )
        )


def _chaos() -> Listing:
    Path("schedule.toml").write_text(SCHEDULE)
    options = ("--topic", "orders:1", "--security", "sasl_plaintext", "--schedule", "schedule.toml", "--junit", "junit")
    application = (sys.executable, "-c", APPLICATION, *(f"{{{name}}}" for name in VALUES))
    found = printed(("chaos", *options, "--", *application))
    arguments, variables = json.loads(Path("given.json").read_text())
    for name, value in zip(VALUES, arguments, strict=True):
        if variables.get(f"KAFKA_{name.upper()}") == value:
            found |= {f"chaos placeholder {{{name}}}": "", f"chaos variable KAFKA_{name.upper()}": ""}
    if "PYKRAFT_INSTANCE" in variables:
        found["chaos variable PYKRAFT_INSTANCE"] = f"= {variables['PYKRAFT_INSTANCE']}"
    cases = ET.parse("junit").iter("testcase")
    return found | {f"chaos JUnit case {each.get('classname')} {each.get('name')}": "" for each in cases}


def _input_placeholders() -> Listing:
    """List the formats to which `pykraft chaos` expands the input placeholders `{id}` and `{uuid}`.

    A format is a sample value with each digit replaced by 9.
    """
    if "pykraft chaos --input-key" not in commands.listing():
        return {}
    tokens = find("pykraft.chaos.tokens:Tokens")(20_000_000)
    filled = {name: tokens.fill(name.encode(), 1).decode() for name in ("{id}", "{uuid}")}
    return {f"chaos input placeholder {name}": "= " + re.sub(r"\d", "9", token) for name, token in filled.items()}


def _secured_cluster() -> Listing:
    with started("cluster", "--port", 0, "--control", "127.0.0.1:0", "--security", "sasl_ssl", "--json") as events:
        ready = next(events)
        control = ("--control", ready["control"])
        found = printed(
            ("faults inject", *control, "slow", "broker=1", "delay_s=0.01"),
            ("faults injected", *control),
            ("faults end", *control, 1),
        )
    settings = ready["client_settings"]
    found |= {f"client setting {client} {key}": "" for client, each in settings.items() for key in each}
    return found | keys("secured event ready", [ready]) | {"user": f"= {settings['librdkafka']['sasl.username']}"}


def _replay() -> Listing:
    addresses = ("--listen", "127.0.0.1:0", "--control", "127.0.0.1:0")
    with started("log", "serve", RECORDED_LOG, "--paused", "--isolate", *addresses) as events:
        ready = next(event for event in events if event["event"] == "ready")
        document = json.loads(send(ready["control"], "GET", "/openapi.json")[1])
        step = json.loads(send(ready["control"], "POST", "/replay/step", {})[1])
        assert step["changes"]
        change = next(event for event in events if event["event"] == "change")
    found = {name: details for name, details in routes(document) if " /replay" in name}
    return (
        found
        | keys("replay event ready", [ready])
        | keys("replay step", [step])
        | keys("replay event change", [change])
    )
