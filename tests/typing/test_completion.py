"""Tests of the completions that an editor with Jedi offers for pykraft."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

IMPORTS = """\
import pykraft.testing
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData as Heartbeat
"""
IN_A_BLOCK = "with pykraft.testing.controller() as c:\n    "
OFFERED = {
    "pykraft.op": "open_log",
    "pykraft.testing.co": "controller",
    IN_A_BLOCK + "c.wa": "wait_request",
    IN_A_BLOCK + "c.on('Fetch', dela": "delay_s=",
    IN_A_BLOCK + "c.wait_request(Heartbeat).message.wa": "want_shut_down",
    IN_A_BLOCK + "c.wait_request(Heartbeat, broker=2).response.is_": "is_fenced",
    IN_A_BLOCK + "c.requests(Heartbeat)[0].message.wa": "want_fence",
    "async def f():\n  async with pykraft.testing.async_quorum() as q:\n    q.wait_": "wait_event",
    "async def f(c: pykraft.testing.AsyncController):\n    (await c.wait_request('Fetch')).res": "response",
    "def test_it(kraft_quorum):\n    kraft_quorum.leader.fe": "fence",
}


EDITOR = """
import json, sys, jedi
jedi.settings.cache_directory = "cache"
project, environment = jedi.Project(".", added_sys_path=sys.argv[1:]), jedi.InterpreterEnvironment()
scripts = (jedi.Script(text, path="t.py", project=project, environment=environment) for text in json.load(sys.stdin))
print(json.dumps([[each.name for each in script.complete()] for script in scripts]))
"""
"""A program that prints Jedi's completions. It needs its own process, as Jedi cannot read plugins that pytest has
rewritten.
"""


def test_jedi_completes_public_names_arguments_and_message_fields(tmp_path):
    command = [sys.executable, "-c", EDITOR, Path(__file__).parents[2]]
    texts = json.dumps([IMPORTS + typed for typed in OFFERED])
    offered = json.loads(subprocess.check_output(command, input=texts, cwd=tmp_path, text=True))
    assert [typed for (typed, name), names in zip(OFFERED.items(), offered, strict=True) if name not in names] == []
