"""Puts values into the commands of a plan so that no shell reads them as code. Pure.

Quoting a value is not enough: the user's own quotes around a placeholder undo it, and `ssh` hands its arguments to a
second shell. So a host or a path may have only characters that mean nothing to a shell. A message can be any text: it
is on standard input, and `{message}` becomes a variable, which is allowed only for programs that start no shell.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from pathlib import PurePath
from typing import Final

PLAIN_CHARACTERS: Final = "letters, digits and _ . , : / @ % + = -, and no - at the start"
MESSAGE_CHARACTERS_MAX: Final = 10_000
"""For a placeholder: Linux limits a variable to 128 KiB. Standard input has the whole message."""
TEXT_PROGRAMS: Final = (
    "cat", "curl", "echo", "false", "jq", "logger", "mail", "notify-send", "printf", "tee", "true", "wget",
)  # fmt: skip
"""Programs that never pass an argument to a shell."""

_SHELL_PROGRAMS: Final = re.compile(
    r"\b(ssh|rsh|(ba|da|k|z)?sh|su|eval|xargs|watch|parallel|ansible)(?![\w.-])(?<!\.sh)"
)
_PLAIN: Final = re.compile(r"(?!-)[\w.,:/@%+=-]+|([\w.-]+@)?\[[0-9A-Fa-f:.]+(%\w+)?\]")
_PLACEHOLDER: Final = re.compile(r"(?<!\$)\{(\w+)\}")
_MESSAGE: Final = re.compile(r"(?<!\$)\{(message|message_json)\}")
_TOKEN: Final = re.compile(
    r"""(?P<comment>(?<![^\s;&|])\#.*) | (?P<single>'[^']*') | (?P<double>"(?:\\[\s\S]|[^"\\])*")
    | (?P<bare>(?:\\[\s\S]|[<>]&|[^\s'";&|\\])+) | (?P<separator>[;&|\n]) | (?P<blank>\s) | (?P<unbalanced>.)""",
    re.VERBOSE,
)
_NESTED: Final = re.compile(r"`|<<|[<>]\(|\$(?!\w|\{\w+\})")
"""Shell syntax in which quotes follow other rules."""
_QUOTED_VARIABLE: Final = {"bare": '"${{{}}}"', "double": "${{{}}}", "single": "'\"${{{}}}\"'"}


def is_plain(value: str) -> bool:
    """Return whether a value is one word, and no option, for any number of shells and inside any quotes."""
    return _PLAIN.fullmatch(value) is not None


def filled(text: str, values: Mapping[str, str]) -> str:
    """Replace the placeholders in one pass. Other braces stay, such as those of a shell or of a Go template."""
    return _PLACEHOLDER.sub(lambda found: values.get(found[1], found[0]), text)


def names_in(text: str) -> set[str]:
    """Return the names of the placeholders in a text."""
    return set(_PLACEHOLDER.findall(text))


def message_variables(message: str) -> dict[str, str]:
    """Return the environment for a command from `with_message_variables`."""
    message = message[:MESSAGE_CHARACTERS_MAX]
    return {
        "PYKRAFT_MESSAGE": message.replace("\0", "\\x00").encode(errors="backslashreplace").decode(),
        "PYKRAFT_MESSAGE_JSON": json.dumps(message)[1:-1],
    }


def with_message_variables(command: str) -> str:
    """Replace {message} and {message_json} with variables that expand to one word inside the quotes around them."""

    def replace(token: re.Match[str]) -> str:
        form = _QUOTED_VARIABLE.get(token.lastgroup or "")
        return token[0] if form is None else _MESSAGE.sub(lambda m: form.format(f"PYKRAFT_{m[1].upper()}"), token[0])

    return _TOKEN.sub(replace, command)


def may_run_message(command: str) -> bool:
    """Return whether a command has a placeholder for the message and might pass the message to a shell."""
    if _MESSAGE.search(command) is None:
        return False
    return _NESTED.search(command) is not None or any(name not in TEXT_PROGRAMS for name in _programs(command))


def reading_message(command: str) -> str:
    """Return a command that reads the message from standard input, to suggest in the place of `command`."""
    if _SHELL_PROGRAMS.search(command) or _NESTED.search(command) or len(_MESSAGE.findall(command)) > 1:
        remote = re.match(r"ssh \w[\w@.-]* ", command)
        return f"{remote[0]}logger -t pykraft" if remote else "curl -fsS --data-binary @- https://hooks.example.com/"
    return re.sub(r"\$\{PYKRAFT_MESSAGE\w*\}", "$(cat)", with_message_variables(command))


def _programs(command: str) -> Iterator[str]:
    """Yield the first word of each command in a list or a pipeline, without its directory."""
    word, is_first = "", True
    for token in _TOKEN.finditer(f"{command}\n"):
        if token.lastgroup == "unbalanced":
            yield token[0]
        elif token.lastgroup in _QUOTED_VARIABLE:
            word += token[0]
        else:
            if word and is_first:
                yield word if "=" in word else PurePath(word).name
            is_first, word = token.lastgroup == "separator" or (is_first and not word), ""
