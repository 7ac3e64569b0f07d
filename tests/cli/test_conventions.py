"""All commands spell flags consistently, and suggest corrections for typos."""

import argparse
import logging
import re

import pytest

from pykraft.cli import main
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.shared.common import run, table

PARSER = main.make_parser(main.COMMANDS)
load_all(PARSER)
COMMANDS = {each.prog: each for each in (PARSER, *subparsers(PARSER))}
GROUPS = [name for name, parser in COMMANDS.items() if parser._subparsers is not None]

METAVARS = {
    "--bootstrap-controller": {"HOST:PORT,…"},
    "--broker-list": {"ID,…"},
    "--brokers": {"N"},
    "--controllers": {"N", "N|NAME,…"},
    "--data": {"DIR"},
    "--from": {"OFFSET|TIME", "TIME"},
    "--listen": {"HOST:PORT"},
    "--node-id": {"ID"},
    "--release": {"RELEASE", "RELEASE,…"},
    "--timeout": {"SECONDS"},
    "--to": {"HOST:PORT", "DIR", "FILE"},
    "--until": {"OFFSET|TIME", "TIME", "STAGE"},
    "--voters": {"ID@HOST:PORT,…", "ID@HOST[:PORT],…"},
}
"""The metavars that a flag may have in any command's help."""
WITHOUT_JSON_FLAG = {"controller", "log serve", "log view", "journal view"}
WITHOUT_JSON_FLAG |= {"protocol decode", "protocol encode", "protocol frame"}
"""The commands whose stdout is always JSON."""


def flags() -> list[tuple[str, str, argparse.Action]]:
    """Return (command, flag, action) for each flag that a help shows."""
    actions = [(name, action) for name, parser in COMMANDS.items() for action in parser._actions]
    return [(name, flag, action) for name, action in actions for flag in action.option_strings]


def error_of(words: str, capsys) -> str:
    with pytest.raises(SystemExit, match="2"):
        main.main(words.split())
    return capsys.readouterr().err


def test_a_flag_takes_the_same_kind_of_value_everywhere() -> None:
    assert [
        (name, flag, action.metavar)
        for name, flag, action in flags()
        if action.metavar not in METAVARS.get(flag, {action.metavar} - {"S", "VERSION", "RELEASE"})
    ] == []


def test_every_argument_has_help_and_no_help_points_to_a_file_of_the_checkout() -> None:
    for name, parser in COMMANDS.items():
        assert all(each.help or isinstance(each, argparse._SubParsersAction) for each in parser._actions), name
        assert not re.search(r"\.md\b|docs/|tools/", parser.format_help()), name


def test_every_command_can_print_json() -> None:
    leaves = {name: parser for name, parser in COMMANDS.items() if name not in GROUPS}
    without = {name for name, parser in leaves.items() if "--json" not in parser._option_string_actions}
    assert {name.removeprefix("pykraft ") for name in without} == WITHOUT_JSON_FLAG


@pytest.mark.parametrize("name", GROUPS)
def test_a_command_group_without_a_subcommand_lists_its_subcommands(name: str, capsys) -> None:
    printed = " ".join(error_of(name.removeprefix("pykraft"), capsys).split())
    (commands,) = (each for each in COMMANDS[name]._actions if isinstance(each, argparse._SubParsersAction))
    assert commands._choices_actions
    for each in commands._choices_actions:
        assert f"{each.metavar} {each.help.split()[0]}" in printed


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("contoller", "invalid choice: 'contoller'; did you mean 'controller'?"),
        ("log veiw x", "invalid choice: 'veiw'; did you mean 'view'?"),
        ("lab xyz", "invalid choice: 'xyz'; choose from migrate, up, down, stop, kill, restart, launcher"),
        ("log replay x", "`pykraft log serve` replays a log to brokers"),
        ("conformance broker --bootstrap-server a:1", "`pykraft conformance endpoint` tests a running one"),
        ("lab up --mode kraf", "did you mean 'kraft'?"),
        ("--verison", "did you mean --version?"),
        ("log image x --untill=3", "pykraft log image: error: unrecognized arguments: --untill; did you mean --until?"),
        ("zk dump --zookeper a:1", "did you mean --zookeeper?"),
        ("lab up --relaese 3.9", "did you mean --release?"),
        ("log verify x y", "pykraft log verify: error: unrecognized arguments: y"),
        ("log bisect --from -- --jsn", "argument --from: expected one argument"),
    ],
)
def test_a_typo_gets_a_suggestion(words: str, message: str, capsys) -> None:
    assert error_of(words, capsys).splitlines()[-1].partition("; example: ")[0].endswith(message)


@pytest.mark.parametrize("command", ["diagnose", "history", "dump", "follow"])
def test_an_address_in_place_of_a_log_gets_the_option_for_running_controllers(command, capsys):
    assert main.main(["log", command, "c1:9093"]) == 2
    assert "--bootstrap-controller c1:9093" in capsys.readouterr().err


def test_the_help_groups_the_commands_by_task() -> None:
    sections = {text.partition(":")[0]: text for text in PARSER.format_help().split("\n\n")}
    for title, names in main.TASKS.items():
        assert [line.split()[0] for line in sections[title].splitlines()[1:] if line[2] != " "] == list(names)


def test_the_table_formatter_pads_cells_to_align_columns() -> None:
    assert table([("a", 1, "x"), ("bbb", 22), ("", "", "")], right={1}) == "a     1  x\nbbb  22\n"


@pytest.mark.parametrize("name", ["pykraft", "pykraft.broker", "pykraft.not_yet_imported"])
def test_a_command_leaves_the_log_levels_of_its_caller_as_they_were(name):
    def command():
        logging.getLogger(name).setLevel(logging.CRITICAL)
        return 0

    before = logging.getLogger("pykraft").getEffectiveLevel()
    assert (run("example", command), logging.getLogger(name).getEffectiveLevel()) == (0, before)
