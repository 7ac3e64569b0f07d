"""Control characters in output are escaped, without changing JSON values or pykraft's own terminal sequences."""

import json
import os
import subprocess
import sys

import pytest

from pykraft.cli.shared.common import UsageError, run, say, table
from pykraft.common.terminal import escaped, show_status
from tests.support.command import PYKRAFT

CONTROLS = "".join(map(chr, [*range(9), *range(11, 32), *range(0x7F, 0xA0), 0x202E, 0x2066]))


def test_escaping_control_characters_keeps_json_values_intact():
    value = {f"\\{CONTROLS}": "café → \u00a0 日本"}
    text = escaped(json.dumps(value, ensure_ascii=False).encode()).decode()
    assert set(text).isdisjoint(CONTROLS)
    assert json.loads(text) == value
    assert "café → \u00a0 日本" in text


def test_control_characters_are_escaped_on_every_output_path(capsys):
    def command():
        sys.stdout.write("a\x1b[31m\tb\n")
        sys.stdout.buffer.write("c\x9b\n".encode())
        sys.stdout.write(table([["d\ne"]]) + "\n")
        say("f\x07\r")
        show_status(sys.stderr, "g\x1b")
        raise UsageError("h\x1b]52")

    streams = sys.stdout, sys.stderr
    assert run("test", command) == 2
    assert (sys.stdout, sys.stderr) == streams
    assert capsys.readouterr() == (
        "a\\u001b[31m\tb\nc\\u009b\nd\\ne\n",
        "f\\u0007\\u000d\n\rg\\x1b\x1b[Kpykraft test: h\\u001b]52\n",
    )


def test_arrows_are_not_escaped_although_bidi_controls_share_their_first_byte():
    assert escaped("1 → 2 …".encode()) == "1 → 2 …".encode()
    assert escaped("1 → \u202e2 \u2066".encode()) == "1 → \\u202e2 \\u2066".encode()


def printed_with_colours(*command):
    """Return a command's stdout and stderr, with Python colouring its own output as it does on a terminal."""
    environment = os.environ | {"PYTHON_COLORS": "1"}
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=environment).stdout


@pytest.mark.integration
@pytest.mark.parametrize("words", ["--help", "log", "log history --help", "cluster --brokers x"])
def test_help_and_usage_have_no_escaped_colours(words):
    printed = printed_with_colours(*PYKRAFT, *words.split())
    assert printed.startswith("usage: pykraft ")
    assert "\\u001b" not in printed


FAILING_COMMAND = """
import sys
from threading import Thread
from pykraft.cli.shared.common import run

def fail(place):
    raise RuntimeError(place + chr(7))

class Finalized:
    def __del__(self):
        fail("finalizer")

def command():
    for thread in Thread(target=fail, args=["thread"], name="worker"), Thread(target=sys.exit):
        thread.start()
        thread.join()
    Finalized()
    fail("command")

run("test", command)
"""


@pytest.mark.integration
def test_the_traceback_of_a_bug_is_escaped_and_has_no_escaped_colours():
    printed = printed_with_colours(sys.executable, "-c", FAILING_COMMAND)
    assert "\\u001b" not in printed
    assert [
        line.partition(" at 0x")[0] for line in printed.splitlines() if not line.startswith((" ", "Traceback"))
    ] == [
        "Exception in thread worker:",
        "RuntimeError: thread\\u0007",
        "Exception ignored while calling deallocator <function Finalized.__del__",
        "RuntimeError: finalizer\\u0007",
        "RuntimeError: command\\u0007",
    ]
