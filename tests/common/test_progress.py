"""The progress bar appears on a terminal only, after a delay, and leaves nothing behind."""

import sys

import pytest

from pykraft.common.progress import Bar
from pykraft.testing import controller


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


@pytest.mark.integration
def test_the_bars_of_a_starting_controller_fit_a_line_whatever_its_directory(monkeypatch, capsys, tmp_path):
    directory = tmp_path / ("long" * 20)
    with controller(data_directory=directory):
        pass
    monkeypatch.setattr("pykraft.common.progress.BAR_AFTER_S", 0)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    with controller(data_directory=directory):
        pass
    bars = [line for line in capsys.readouterr().err.split("\r") if "%|" in line]
    assert bars
    assert max(map(len, bars)) < 80
