"""Says what to write instead of a command line that cannot be parsed. Each kind of mistake has one function."""

from __future__ import annotations

import argparse
import re
import shlex
from collections.abc import Collection, Iterator, Sequence
from datetime import UTC, datetime
from itertools import takewhile
from typing import Final

from pykraft.common.spelling import nearest

_OPTIONS_ELSEWHERE: Final = {
    "--bootstrap-server": "bootstrap-servers broker-list bootstrap-controller address server to",
    "--bootstrap-controller": "bootstrap-server bootstrap-servers broker-list controller address server",
    "--control": "bootstrap-server bootstrap-controller address server url",
    "--mode zk": "zookeeper zk zk-mode zookeeper-mode",
    "--zookeeper": "zk zk-connect zookeeper-connect connect server",
    "--properties": "config config-file server-properties file files",
    "server.properties": "config config-file properties file",
    "--override KEY=VALUE": "config set property setting add-config",
    "--command-config": "config consumer.config producer.config admin.config client-config",
    "--topic NAME:PARTITIONS:REPLICAS": "partitions replication-factor replicas create-topic",
    "--release": "version kafka-version release-version metadata-version",
    "--brokers": "nodes num-brokers broker-count",
    "--listen": "port host address bind listener listeners",
    "--data": "dir directory data-dir log-dir log-dirs metadata-log-dir",
    "--from": "since start begin after from-offset from-time",
    "--until": "to end before offset at to-offset",
    "--approve never": "yes y force non-interactive auto-approve",
    "--json": "format output",
    "--to": "output out o target",
    "--report": "output out o",
    "--export": "output out o html",
    "--duration": "time timeout",
    "--case": "test tests only filter suite",
    "--skip": "exclude",
    "--security": "ssl tls sasl security-protocol",
    "TARGET": "to output out o",
    "LOG": "file files snapshot dir directory data path log-dir log-dirs",
    "FILE": "file snapshot dir directory path journal",
}
"""For an option or a positional argument, the flags that Kafka's tools and others have for it. The first fits best."""
_COMMANDS_ELSEWHERE: Final = {
    "up": "start create run",
    "down": "stop kill destroy",
    "run": "start migrate execute apply",
    "preflight": "check validate verify",
    "rollback": "revert undo abort",
    "verify": "check validate",
    "dump": "show print cat read decode export ls list get",
    "show": "dump print cat read list",
    "follow": "tail watch",
    "list": "ls show cases",
    "serve": "replay",
    "diff": "compare",
    "remove": "rm delete",
    "cluster": "broker brokers kafka up start",
    "--help": "help",
    "--version": "version",
}
"""For a command, the words that other programs have for it."""
_KAFKA_TOOLS: Final = {
    "did you mean 'log dump'?": "dump-log",
    "did you mean 'log image'?": "metadata-shell",
    "did you mean 'controller'? It formats an empty data directory itself": "server-start storage format",
    "use Kafka's own kafka-{tool}.sh, with the address that `pykraft cluster` prints": "topics configs acls features"
    " consumer-groups console-producer console-consumer reassign-partitions leader-election metadata-quorum",
}
"""What to run instead of Kafka's scripts, which are named without `kafka-` and `.sh`."""
_SINGLE: Final = ("ID", "NAME", "TOPIC", "KEY", "CASE", "RELEASE")
"""The values that never contain a comma."""
_SECONDS_IN: Final = {"ms": 0.001, "s": 1, "sec": 1, "m": 60, "min": 60, "h": 3600, "d": 86_400}
_BYTES_IN: Final = {"k": 1 << 10, "m": 1 << 20, "g": 1 << 30}


def about_unknown_option(parser: argparse.ArgumentParser, words: Sequence[str]) -> str | None:
    """Return the error for the options among `words` that the command lacks; None if it has them all."""
    is_leaf = parser._subparsers is None
    own = takewhile(lambda word: word != "--" and (is_leaf or word.startswith("-")), words)
    flags = [word.partition("=")[0] for word in own if re.fullmatch(r"--?[A-Za-z][\w.-]*(=.*)?", word)]
    known = parser._option_string_actions
    unknown = [flag for flag in flags if flag not in known and not parser._get_option_tuples(flag)]
    for flag in unknown:
        if advice := next(_instead_of(parser, flag), None):
            return f"unrecognized arguments: {flag}; {advice}"
    return f"unrecognized arguments: {' '.join(unknown)}" if unknown else None


def _instead_of(parser: argparse.ArgumentParser, flag: str) -> Iterator[str]:
    """Yield what to write instead of an unknown option, the best first."""
    flags = parser._option_string_actions
    positionals = {str(each.metavar or each.dest): each for each in parser._actions if not each.option_strings}
    if meant := _option_meant(parser, flag):
        yield f"give {meant} without an option" if meant in positionals else f"did you mean {meant}?"
    spellings = [each for each, action in flags.items() if not _abbreviates(each, action)]
    if len(flag) > len("-x") and (meant := nearest(flag, spellings)):
        yield f"did you mean {flags[meant].option_strings[-1]}?"
    if parser._subparsers is not None:
        yield f"begin with a command, and give its options after it: choose from {', '.join(_commands(parser))}"
    if "." in flag and "--override" in flags:
        yield f"give a setting of Kafka as --override {flag.lstrip('-')}=VALUE"
    if meant := nearest(flag, positionals):
        yield f"give {meant} without an option"
    if with_value := next((name for name in positionals if "=" in name), None):
        yield f"write {with_value}, without dashes"
    if "COMMAND" in positionals:
        yield "if that is an option of your COMMAND, put -- before COMMAND"


def _abbreviates(word: str, action: argparse.Action) -> bool:
    return any(flag.startswith(word) and flag != word for flag in action.option_strings)


def about_abbreviation(parser: argparse.ArgumentParser, action: argparse.Action, word: str) -> str | None:
    """Return advice if `word` was taken as an abbreviation of `action`, but means another option in other tools."""
    meant = _option_meant(parser, word) if word.startswith("--") and _abbreviates(word, action) else None
    if meant is None or meant.split()[0] in action.option_strings:
        return None
    return f"{word} is short for {action.option_strings[-1]} here: did you mean {meant}?"


def _option_meant(parser: argparse.ArgumentParser, flag: str) -> str | None:
    """Return the argument of this command for which other tools have `flag`, if any."""
    actions = {name: each for each in parser._actions for name in each.option_strings or [str(each.metavar)]}
    for meant, others in _OPTIONS_ELSEWHERE.items():
        name, _, value = meant.partition(" ")
        if flag.lstrip("-") in others.split() and name in actions:
            takes_counts = "PARTITIONS" in str(actions[name].metavar)
            if "PARTITIONS" not in value or takes_counts:
                return meant
    return None


def _commands(parser: argparse.ArgumentParser) -> list[str]:
    return [name for each in parser._actions if isinstance(each, argparse._SubParsersAction) for name in each.choices]


def about_choice(action: argparse.Action, value: str) -> str:
    """Return the error for a value, or a subcommand, that is not among the choices."""
    choices = list(map(str, action.choices or ()))
    meant = nearest(value, choices)
    if meant is None and isinstance(action, argparse._SubParsersAction):
        meant = _command_meant(value, [*choices, "--help", *(["--version"] if "cluster" in choices else [])])
    hint = f"did you mean {meant!r}?" if meant else about_commas(action, value) or f"choose from {', '.join(choices)}"
    return f"invalid choice: {value!r}; {hint}"


def about_kafka_tool(word: str) -> str | None:
    """Return what to run, if the name of one of Kafka's scripts was given as the command."""
    tool = word.rpartition("/")[2].removeprefix("kafka-").removesuffix(".sh")
    return next((advice.format(tool=tool) for advice, tools in _KAFKA_TOOLS.items() if tool in tools.split()), None)


def _command_meant(word: str, known: Collection[str]) -> str | None:
    return next((name for name, words in _COMMANDS_ELSEWHERE.items() if name in known and word in words.split()), None)


def about_value(action: argparse.Action, text: str, error: argparse.ArgumentError) -> str:
    """Return the error for a value that the type of its argument has rejected with `error`."""
    message = error.message
    if message.startswith("invalid "):  # argparse names only the Python function, as in "invalid int value".
        message = f"{text!r} is not a {'whole ' if action.type is int else ''}number"
    advice = about_commas(action, text) or _about_unit(action, text) or _about_port(action, text)
    advice = advice or about_timestamp(action, text)
    return f"{message}; {advice}" if advice else message


def about_commas(action: argparse.Action, text: str) -> str | None:
    """Return how to give several values, if `text` is a list with commas and the argument takes them in another way."""
    items = [shlex.quote(item.strip()) for item in text.split(",")]
    is_list = len(items) > 1 and ("=" not in str(action.metavar) or all("=" in item for item in items))
    if not is_list or "," in str(action.metavar):
        return None
    if action.nargs in ("+", "*"):
        return f"put spaces between the values: {' '.join([*action.option_strings[-1:], *items])}"
    if isinstance(action, argparse._AppendAction):
        return _repeated(action, items)
    return f"give only one {action.metavar}" if action.metavar in _SINGLE else None


def _repeated(action: argparse.Action, items: Sequence[str]) -> str:
    flag = action.option_strings[-1]
    shown = [action.metavar] * 2 if flag == "--override" else items  # A setting can be a secret.
    return f"repeat the option for each value: {' '.join(f'{flag} {item}' for item in shown)}"


def _about_unit(action: argparse.Action, text: str) -> str | None:
    found = re.fullmatch(r"(\d{1,9}(?:\.\d{1,9})?) ?([a-z]+)", text.lower())
    if found is None or not action.option_strings:
        return None
    flag, number, unit = action.option_strings[-1], float(found[1]), found[2]
    if action.metavar == "SECONDS" and unit in _SECONDS_IN:
        return f"give the seconds without a unit: {flag} {number * _SECONDS_IN[unit]:.12g}"
    if flag.endswith("-bytes") and (size := _BYTES_IN.get(unit.removesuffix("b").removesuffix("i"))):
        return f"give the bytes without a unit: {flag} {int(number * size)}"
    return None


def about_timestamp(action: argparse.Action, text: str) -> str | None:
    """Return how to write a time, if the argument takes one and `text` can be seconds or milliseconds since 1970."""
    found = re.fullmatch(r"(.+@)?([12][0-9]{9})([0-9]{3})?", text)
    if found is None:
        return None
    log, seconds, milliseconds = found.groups("")
    takes_time = action.metavar in ("LEFT", "RIGHT") if log else str(action.metavar).endswith("TIME")
    if not takes_time:
        return None
    moment = f"{datetime.fromtimestamp(int(seconds), UTC):%Y-%m-%dT%H:%M:%S}{milliseconds and '.'}{milliseconds}Z"
    return f"if that is a timestamp, write it as {moment}"


def _about_port(action: argparse.Action, text: str) -> str | None:
    if str(action.metavar).startswith("HOST:PORT") and action.option_strings and ":" not in text:
        return f"add the host: {action.option_strings[-1]} 127.0.0.1:{text}" if text.isdecimal() else "add the port"
    return None


def about_surplus(parser: argparse.ArgumentParser, words: Sequence[str], surplus: Sequence[str]) -> str:
    """Return the error for the words that are left when every argument has its value."""
    message = f"unrecognized arguments: {' '.join(surplus)}"
    for flag, value, following in zip(words, words[1:], words[2:], strict=False):
        action = parser._option_string_actions.get(flag)
        if action is not None and action.nargs is None and following == surplus[0] and not following.startswith("-"):
            if "," in str(action.metavar):
                return f"{message}; several values need commas: {flag} {','.join([value, *surplus])}"
            if isinstance(action, argparse._AppendAction):
                return f"{message}; {_repeated(action, [value, *surplus])}"
    return message


def error_lines(parser: argparse.ArgumentParser, message: str) -> list[str]:
    """Return the help of the arguments that an error is about, and last the error with an example.

    An error that says what was meant needs neither help nor an example.
    """
    error = f"{parser.prog}: error: {message}"
    if re.search(r"did you mean|choose from|repeat the option|use Kafka's own", message):
        return [error]
    named = re.match(r"argument (\S+):|the following arguments are required: (.*)", message)
    names = re.split(r", |/", named[1] or named[2]) if named else []
    formatter = parser._get_formatter()
    about = [each for each in parser._actions if set(each.option_strings or [str(each.metavar)]).intersection(names)]
    lines = [f"{formatter._format_action_invocation(a)}: {formatter._expand_help(a)}" for a in about if a.help]
    examples = re.findall(r"^(?:example: |  )(.*pykraft .*)", parser.epilog or "", re.MULTILINE)
    fitting = [each for each in examples if set(names).intersection(each.split())]
    return [*lines, "; example: ".join([error, *(fitting or examples)[:1]])]
