"""Every command has a `--help` with an example, and each example is a command line that the command takes."""

import re
import shlex

import pytest

import pykraft
from pykraft.cli import main
from pykraft.cli.completion import load_all, subparsers

PARSER = main.make_parser(main.COMMANDS)
load_all(PARSER)
COMMANDS = {each.prog: each for each in subparsers(PARSER)}


@pytest.mark.parametrize("name", COMMANDS)
def test_each_commands_help_has_an_example_with_valid_arguments(name: str) -> None:
    text = COMMANDS[name].epilog or ""
    _, heading, examples = text.partition("example")
    assert heading, f"{name} --help has no example"
    found = re.findall(r"(?<!`)pykraft (?!-)[^|>\n]*", examples)
    assert found
    for example in found:
        options = PARSER.parse_args(shlex.split(example)[1:])
        assert callable(options.func)
        assert example.startswith(name), "an example of the command itself"


@pytest.mark.parametrize("name", COMMANDS)
def test_help_says_what_the_command_does(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main.main([*name.split()[1:], "--help"])
    assert ended.value.code == 0
    assert f"usage: {name}" in capsys.readouterr().out
    assert COMMANDS[name].description, f"{name} --help does not say what it does"


def test_the_version_is_that_of_the_package(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main.main(["--version"])
    assert ended.value.code == 0
    assert capsys.readouterr().out == f"pykraft {pykraft.__version__}\n"


@pytest.mark.parametrize(
    "command", ["controller", "log serve data", "conformance controller --bootstrap-controller 127.0.0.1:9093"]
)
def test_a_cluster_id_can_begin_with_a_minus(command: str) -> None:
    assert main.parse([*command.split(), "--cluster-id", "-abc"]).cluster_id == "-abc"
