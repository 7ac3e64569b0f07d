"""Commands wrap their output on a terminal, but not in a pipe."""

from pathlib import Path

import pytest

from pykraft.cli.main import main


@pytest.fixture
def printed(monkeypatch, capsys):
    monkeypatch.chdir(Path(__file__).parents[1] / "data")
    monkeypatch.setenv("NO_COLOR", "1")

    def run(command, *, is_terminal, columns=80):
        monkeypatch.setenv("COLUMNS", str(columns))
        monkeypatch.setattr("pykraft.common.terminal.GuardedBytes.isatty", lambda _: is_terminal)
        main(command.split())
        return capsys.readouterr().out

    return run


def width(text):
    return max(map(len, text.splitlines()))


@pytest.mark.parametrize("command", ["log diagnose incident/follower", "scenario list"])
def test_output_is_wrapped_to_the_terminal_width_without_changing_its_words(printed, command):
    pipe, terminal = printed(command, is_terminal=False), printed(command, is_terminal=True)
    assert width(terminal) <= 80 < width(pipe)
    assert terminal.split() == pipe.split()


def test_line_wrapping_does_not_split_a_suggested_command(printed):
    terminal = printed("log diagnose incident/follower", is_terminal=True, columns=30)
    assert "`kafka-leader-election --election-type unclean`" in terminal


def test_log_compare_prints_a_table_only_if_the_terminal_is_wide_enough(printed):
    command = "log compare incident/leader incident/successor"
    assert printed(command, is_terminal=True, columns=200) == printed(command, is_terminal=False)
    assert printed(command, is_terminal=True).splitlines()[:3] == [
        "incident/leader: diverges from incident/successor at offset 435",
        "  cluster id ?, topics 3, partitions 12",
        "  last epoch 2, last offset 437, time (UTC) 2026-12-26 08:12:35",
    ]
