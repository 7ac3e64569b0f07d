"""The progress bar appears on a terminal only, after a delay, and leaves nothing behind."""

import sys

import pytest

from pykraft.common.progress import Bar


@pytest.fixture
def now(monkeypatch):
    seconds = [0.0]
    monkeypatch.setattr("pykraft.common.real_time.monotonic", lambda: seconds[0])
    return seconds


def test_no_bar_is_written_to_a_pipe(now, capsys):
    with Bar("read") as bar:
        now[0] = 9.0
        bar(1, 2)
    assert capsys.readouterr().err == ""


def test_a_terminal_gets_the_bar_after_a_delay_and_a_blank_line_at_the_end(now, monkeypatch, capsys):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with Bar("read \x1b[2J") as bar:
        bar(1, 10)
        assert capsys.readouterr().err == ""
        now[0] = 2.5
        bar(5, 10)
        assert capsys.readouterr().err.startswith("\rread \\x1b[2J:  50%")
        bar(6, 10)
    *_, blank, rest = capsys.readouterr().err.split("\r")
    assert blank.isspace()
    assert rest == ""
