"""Control characters in output are escaped, without changing JSON values or pykraft's own terminal sequences."""

import json
import sys

from pykraft.cli.shared.common import UsageError, run, say, table
from pykraft.common.terminal import escaped, show_status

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
