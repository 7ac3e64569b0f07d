"""Builds helpful error messages for an invalid command line, from the parser's argument definitions."""

import argparse
import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import Final

from pykraft.common.spelling import nearest, unit_note

_ELSEWHERE: Final = {
    ("pykraft", "replay"): "`pykraft log serve` replays a log to brokers",
    ("pykraft log", "replay"): "`pykraft log serve` replays a log to brokers",
    ("pykraft conformance broker", "--bootstrap-server"): (
        "this suite starts its broker itself, and `pykraft conformance endpoint` tests a running one"
    ),
}
"""The advice for a word that is wrong for a command, and whose job another of pykraft's commands does."""
_SYNONYMS: Final = {"--since": "--from"}
"""The options of other tools, each with pykraft's option of the same meaning."""


class CompleteError(argparse.ArgumentError):
    """An argument error that already includes the fix, so it is printed without help text or an example."""


def unknown_options(parser: argparse.ArgumentParser, words: Sequence[str]) -> argparse.ArgumentError | None:
    """Return an error that reports the unknown options in `words`, or None if there are none."""
    is_leaf = parser._subparsers is None
    own = takewhile(lambda word: word != "--" and (is_leaf or word.startswith("-")), words)
    flags = [word.partition("=")[0] for word in own if re.fullmatch(r"--?[A-Za-z][\w.-]*(=.*)?", word)]
    known = parser._option_string_actions
    unknown = [flag for flag in flags if flag not in known and not parser._get_option_tuples(flag)]
    for flag in unknown:
        if advice := next(_instead_of(parser, flag), None):
            return CompleteError(None, f"unrecognized arguments: {flag}; {advice}")
    return argparse.ArgumentError(None, f"unrecognized arguments: {' '.join(unknown)}") if unknown else None


def _instead_of(parser: argparse.ArgumentParser, flag: str) -> Iterator[str]:
    """Yield what to write instead of an unknown option, the best first."""
    if advice := _ELSEWHERE.get((parser.prog, flag)):
        yield advice
    flags = parser._option_string_actions
    spellings = list(flags)
    if len(flag) > len("-x") and (meant := _synonym(flag, spellings) or nearest(flag, spellings)):
        action = flags[meant]
        name = action.option_strings[-1]
        yield f"did you mean {name}{unit_note(flag, f'{name}-{action.metavar}')}?"
    if parser._subparsers is not None:
        yield f"begin with a command, and give its options after it: choose from {', '.join(_commands(parser))}"
    elif meant := nearest(flag, (_name(each) for each in parser._actions if not each.option_strings)):
        yield f"give {meant} without an option"


def _synonym(flag: str, offered: Sequence[str]) -> str | None:
    synonym = _SYNONYMS.get(flag)
    return synonym if synonym in offered else None


def _name(action: argparse.Action) -> str:
    """Return an argument's name in the format of `ArgumentError.argument_name`."""
    return "/".join(action.option_strings) or str(action.metavar or action.dest)


def _commands(parser: argparse.ArgumentParser) -> list[str]:
    return [name for each in parser._actions if isinstance(each, argparse._SubParsersAction) for name in each.choices]


def invalid_choice(
    parser: argparse.ArgumentParser, action: argparse.Action, value: str, words: Sequence[str]
) -> argparse.ArgumentError:
    """Return the error for a value, or a subcommand, that is not among the choices. `words` are all arguments."""
    choices = list(map(str, action.choices or ()))
    if value == "help" and isinstance(action, argparse._SubParsersAction):
        command = [word for word in words if word in choices][:1]
        return CompleteError(action, f"invalid choice: 'help'; run `{' '.join([parser.prog, *command])} --help`")
    meant = nearest(value, choices)
    hint = f"did you mean {meant!r}?" if meant else _about_commas(action, value) or f"choose from {', '.join(choices)}"
    return CompleteError(action, f"invalid choice: {value!r}; {_ELSEWHERE.get((parser.prog, value), hint)}")


def invalid_value(action: argparse.Action, text: str, error: argparse.ArgumentError) -> argparse.ArgumentError:
    """Return the error for a value that the type of its argument has rejected with `error`."""
    message = error.message
    if not isinstance(error.__context__, argparse.ArgumentTypeError):  # argparse names only the Python function.
        message = f"{text!r} is not a {'whole ' if action.type is int else ''}number"
    advice = _about_commas(action, text)
    return argparse.ArgumentError(action, f"{message}; {advice}" if advice else message)


def _about_commas(action: argparse.Action, text: str) -> str | None:
    """Return advice on how to pass several values, if `text` has commas that the argument does not accept."""
    items = [shlex.quote(item.strip()) for item in text.split(",")]
    is_list = len(items) > 1 and ("=" not in str(action.metavar) or all("=" in item for item in items))
    if not is_list or "," in str(action.metavar):
        return None
    if action.nargs in ("+", "*"):
        return f"put spaces between the values: {' '.join([*action.option_strings[-1:], *items])}"
    return _repeated(action, items) if isinstance(action, argparse._AppendAction) else None


def _repeated(action: argparse.Action, items: Sequence[str]) -> str:
    flag = action.option_strings[-1]
    shown = [action.metavar] * 2 if flag == "--override" else items  # A setting can be a secret.
    return f"repeat the option for each value: {' '.join(f'{flag} {item}' for item in shown)}"


def about_surplus(parser: argparse.ArgumentParser, words: Sequence[str], surplus: Sequence[str]) -> str:
    """Return the error message for unrecognized extra arguments, with advice if they look like further values."""
    message = f"unrecognized arguments: {' '.join(surplus)}"
    for flag, value, following in zip(words, words[1:], words[2:], strict=False):
        action = parser._option_string_actions.get(flag)
        if action is not None and action.nargs is None and following == surplus[0] and not following.startswith("-"):
            if "," in str(action.metavar):
                return f"{message}; several values need commas: {flag} {','.join([value, *surplus])}"
            if isinstance(action, argparse._AppendAction):
                return f"{message}; {_repeated(action, [value, *surplus])}"
    return message


def error_lines(
    parser: argparse.ArgumentParser, error: argparse.ArgumentError, missing: Sequence[argparse.Action]
) -> list[str]:
    """Return the lines of a usage error: the help of the invalid or `missing` arguments, and then the message."""
    line = f"{parser.prog}: error: {error}"
    if isinstance(error, CompleteError):
        return [line]
    about = [each for each in parser._actions if _name(each) == error.argument_name] or missing
    formatter = parser._get_formatter()
    lines = [f"{formatter._format_action_invocation(a)}: {formatter._expand_help(a)}" for a in about if a.help]
    flags = {flag for each in about for flag in each.option_strings}
    examples = re.findall(r"^(?:example: |  )(.*pykraft .*)", parser.epilog or "", re.MULTILINE)
    fitting = [each for each in examples if flags.intersection(each.split())]
    return [*lines, "; example: ".join([line, *(fitting or examples)[:1]])]
