"""Substitutes values into a plan's shell commands without allowing shell injection. Pure.

Quoting is not enough when `ssh` or `sh -c` passes its arguments to a second shell. So a host must contain no shell
metacharacters, and a path that contains any is quoted and allowed only in a local command. A message can be any text:
it is passed on standard input, and `{message}` becomes an environment variable that must not reach a second shell.
"""

import json
import re
import shlex
from collections.abc import Mapping
from itertools import pairwise
from pathlib import PurePath
from typing import Final

PLAIN_CHARACTERS: Final = "letters, digits and _ . , : / @ % + = -, and no - at the start"
MESSAGE_CHARACTERS_MAX: Final = 10_000
"""The length at which {message} is cut, since Linux limits a variable to 128 KiB. Standard input is not cut."""
TEXT_PROGRAMS: Final = (
    "cat",
    "curl",
    "echo",
    "false",
    "jq",
    "logger",
    "mail",
    "notify-send",
    "printf",
    "tee",
    "true",
    "wget",
)
"""Programs that never pass an argument to a shell."""

_SHELLS: Final = frozenset({"sh", "bash", "dash", "ksh", "zsh"})
_RELAYS: Final = frozenset({"ssh", "rsh", "su", "eval", "xargs", "watch", "parallel", "ansible"})
"""Programs such as ssh and xargs, which run their arguments as another command line."""
_PLAIN: Final = re.compile(r"(?!-)[\w.,:/@%+=-]+|([\w.-]+@)?\[[0-9A-Fa-f:.]+(%\w+)?\]")
_PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(\w+)\}")
_MESSAGE: Final = re.compile(r"(?<!\$)\{(message|message_json)\}")
_PROPERTIES: Final = re.compile(r"(?<!\$)\{properties\}")
_TOKEN: Final = re.compile(
    r"""(?P<comment>(?<![^\s;&|])\#.*) | (?P<single>'[^']*') | (?P<double>"(?:\\[\s\S]|[^"\\])*")
    | (?P<bare>(?:\\[\s\S]|[<>]&|[^\s'";&|\\])+) | (?P<separator>[;&|\n]) | (?P<blank>\s) | (?P<unbalanced>.)""",
    re.VERBOSE,
)
_NESTED: Final = re.compile(r"`|<<|[<>]\(|\$(?!\w|\{\w+\})")
"""Matches shell syntax with its own quoting rules, such as command substitutions and here-documents."""
_SIMPLE_SUBSTITUTION: Final = re.compile(r"\$\([\w ./+%:-]*\)")
"""A command substitution without quotes and placeholders, such as `$(hostname)`."""
_QUOTED_VARIABLE: Final = {"bare": '"${{{}}}"', "double": "${{{}}}", "single": "'\"${{{}}}\"'"}


def is_plain(value: str) -> bool:
    """Return whether a value is safe in a shell command without quoting, and cannot be taken for an option."""
    return _PLAIN.fullmatch(value) is not None


def filled(text: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders in one pass. Other braces stay, such as those of a shell or of a Go template."""
    return _PLACEHOLDER.sub(lambda found: values.get(found[1], found[0]), text)


def names_in(text: str) -> set[str]:
    """Return the names of the placeholders in a text."""
    return set(_PLACEHOLDER.findall(text))


def message_variables(message: str) -> dict[str, str]:
    """Return the environment variables that pass `message` to a command, as plain text and JSON-escaped."""
    message = message[:MESSAGE_CHARACTERS_MAX]
    return {
        "PYKRAFT_MESSAGE": message.replace("\0", "\\x00").encode(errors="backslashreplace").decode(),
        "PYKRAFT_MESSAGE_JSON": json.dumps(message)[1:-1],
    }


def with_message_variables(command: str) -> str:
    """Replace {message} and {message_json} with environment variable references, quoted against word splitting."""

    def replace(token: re.Match[str]) -> str:
        form = _QUOTED_VARIABLE.get(token.lastgroup or "")
        return token[0] if form is None else _MESSAGE.sub(lambda m: form.format(f"PYKRAFT_{m[1].upper()}"), token[0])

    return _TOKEN.sub(replace, command)


def may_run_message(command: str) -> bool:
    """Return whether a command has a placeholder for the message and might pass the message to a shell."""
    if _MESSAGE.search(command) is None:
        return False
    commands = _commands(command)
    if commands is not None and all(_name(words[0]) in TEXT_PROGRAMS for words in commands):
        return False
    # In quotes the message may be part of a script for any interpreter.
    is_quoted = any(
        token.lastgroup in ("single", "double") and _is_in_text(token[0]) for token in _TOKEN.finditer(command)
    )
    return is_quoted or _reaches_shell(commands, _MESSAGE) or any(_runs_its_input(words) for words in commands or ())


def may_run_path(command: str) -> bool:
    """Return whether a command might pass {properties} to a second shell, which would undo its quotes."""
    if _PROPERTIES.search(command) is None:
        return False
    is_remote = re.search(r":\S*\{properties\}", command) is not None  # as in scp's HOST:PATH
    commands = _commands(command)
    # The first shell itself opens the file of a redirection.
    arguments = commands and [
        [word for before, word in pairwise(["", *words]) if before not in ("<", ">") and word[0] not in "<>"]
        for words in commands
    ]
    return is_remote or _reaches_shell(arguments, _PROPERTIES)


def filled_command(command: str, values: Mapping[str, str]) -> str:
    """Fill in a shell command's placeholders, quoting each value so that it stays one word even inside quotes."""

    def replace(token: re.Match[str]) -> str:
        quote = {"single": "'", "double": '"'}.get(token.lastgroup or "", "")
        quoted = {name: each if is_plain(each) else quote + shlex.quote(each) + quote for name, each in values.items()}
        return token[0] if token.lastgroup == "comment" else filled(token[0], quoted)

    return _TOKEN.sub(replace, command)


def reading_message(command: str) -> str:
    """Suggest a safe replacement for `command` that reads standard input instead of using {message}."""
    commands = _commands(command)
    has_shell = commands is None or any(_name(word) in _SHELLS | _RELAYS for words in commands for word in words)
    if has_shell or len(_MESSAGE.findall(command)) > 1:
        remote = re.match(r"ssh \w[\w@.-]* ", command)
        return f"{remote[0]}logger -t pykraft" if remote else "curl -fsS --data-binary @- https://hooks.example.com/"
    return re.sub(r"\$\{PYKRAFT_MESSAGE\w*\}", "$(cat)", with_message_variables(command))


def _is_in_text(quoted: str) -> bool:
    """Return whether a quoted shell word contains a message placeholder together with other text."""
    return _MESSAGE.search(quoted) is not None and _MESSAGE.fullmatch(quoted[1:-1]) is None


def _reaches_shell(commands: list[list[str]] | None, placeholder: re.Pattern[str]) -> bool:
    """Return whether a placeholder's value may be interpreted by a second shell, as with `sh -c` or `ssh`."""
    if commands is None:
        return True
    for words in commands:
        for position, name in enumerate(map(_name, words), 1):
            rest = words[position:]
            if name in _SHELLS:
                rest = _operands(rest)[:1]  # The later ones are the script's arguments.
            elif name not in _RELAYS and not (name == "sudo" and {"-i", "-s", "--login", "--shell"} & set(rest)):
                continue
            if any(map(placeholder.search, rest)):
                return True
    return False


def _runs_its_input(words: list[str]) -> bool:
    """Return whether a command may run its standard input: xargs, a shell without a script, ssh without a command."""
    needed = dict.fromkeys(_SHELLS, 1) | {"ssh": 2, "rsh": 2, "su": 2}
    return any(
        name in ("xargs", "parallel") or len(_operands(words[position:])) < needed.get(name, 0)
        for position, name in enumerate(map(_name, words), 1)
    )


def _operands(words: list[str]) -> list[str]:
    """Return a program's arguments without its options, and without the value of `-o`."""
    return [word for before, word in pairwise(["", *words]) if word[0] != "-" and before != "-o"]


def _name(word: str) -> str:
    return word if "=" in word else PurePath(word.strip("()\"'")).name


def _commands(command: str) -> list[list[str]] | None:
    """Split a shell command line into its simple commands, each a list of words.

    Returns None if it cannot be parsed reliably, because of nested syntax or unbalanced quotes.
    """
    command = _SIMPLE_SUBSTITUTION.sub("word", command)
    if _NESTED.search(command):
        return None
    commands: list[list[str]] = [[]]
    word = ""
    for token in _TOKEN.finditer(f"{command}\n"):
        if token.lastgroup == "unbalanced":
            return None
        if token.lastgroup in _QUOTED_VARIABLE:
            word += token[0]
            continue
        if word:
            commands[-1].append(word)
        if token.lastgroup == "separator":
            commands.append([])
        word = ""
    return [words for words in commands if words]
