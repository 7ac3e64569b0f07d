"""Runs scenario files, which test a state machine with a list of commands, each followed by its expected effects.

    # What this scenario tests.

    > leader 7 epoch=8
    LeaderChanged leader_id=7 epoch=8

`#` begins a comment and `>` begins a command. The lines below a command are its trace: its effects in order, then a
`now` line with any changes to the observable state. `pytest --rewrite` regenerates the traces. Review the diff before
you commit it.

The commands are the public methods of the harness that runs the file, and each harness lists them in its module
docstring. Arguments are positional or named, and lists are comma-separated: `voters=1,2`.
"""

import difflib
import inspect
import shlex
from collections.abc import Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Any, Protocol, get_args, get_origin

import msgspec
import pytest

from tests.support.trace_files.describe import describe
from tests.support.trace_files.describe import text as text_of


class Harness(Protocol):
    """The object on which a scenario file runs.

    Each public method except `facts` implements a scenario command and returns that command's effects.
    """

    hidden: frozenset[str]
    """The names of the fields to omit when a command's effects are printed."""

    def facts(self) -> Mapping[str, object]:
        """Return the observable state by name. After each command, the trace shows the values that changed."""


def scenarios(module: str) -> pytest.MarkDecorator:
    """Return a mark that parametrizes a test's `path` with each `scenarios/*.txt` file next to `module`."""
    paths = sorted(Path(module).with_name("scenarios").glob("*.txt"))
    return pytest.mark.parametrize("path", paths, ids=lambda path: path.stem)


def check(path: Path, harness: Harness, *, rewrite: bool) -> None:
    """Run a scenario file and fail if its traces differ. With `rewrite`, update the file instead."""
    before = path.read_text()
    after = _run(path, before, harness)
    if rewrite:
        path.write_text(after)
    elif after != before:
        difference = difflib.unified_diff(before.splitlines(), after.splitlines(), str(path), "now", lineterm="", n=5)
        pytest.fail("\n".join([*difference, "Is this intended? pytest --rewrite writes it to the file."]), False)


def _run(path: Path, text: str, harness: Harness) -> str:
    """Run the commands in a scenario's `text`, and return the text with each command's actual output below it."""
    lines: list[str] = []
    in_trace = False
    facts = dict(harness.facts())
    for number, line in enumerate(text.splitlines(), 1):
        if line.startswith("> "):
            in_trace = True
            try:
                effects = _call(harness, line[2:])
            except Exception as error:
                error.add_note(f"{path}:{number}: {line}")
                raise
            lines.append(line)
            for effect in effects:
                lines += describe(effect, harness.hidden)
            before, facts = facts, dict(harness.facts())
            if changed := [f"{name}={text_of(value)}" for name, value in facts.items() if value != before.get(name)]:
                lines.append(" ".join(["now", *changed]))
        elif not line or line.startswith("#"):
            in_trace = False
            lines.append(line)
        elif not in_trace:
            raise ValueError(f"{path}:{number}: neither a command (>), nor a comment (#), nor the trace of a command")
    return "\n".join(lines) + "\n"


def _call(harness: Harness, command: str) -> Sequence[Any]:
    name, *words = shlex.split(command)
    method = getattr(harness, name, None)
    if name.startswith("_") or not inspect.ismethod(method):
        raise ValueError(f"{type(harness).__name__} has no command {name}")
    named = dict(word.split("=", 1) for word in words if "=" in word)
    signature = inspect.signature(method, eval_str=True)
    arguments = signature.bind(*(word for word in words if "=" not in word), **named).arguments
    converted = {name: _convert(value, signature.parameters[name].annotation) for name, value in arguments.items()}
    return method(**converted) or []


def _convert(text: str, wanted: Any) -> Any:
    is_list = any(get_origin(one) in (list, tuple, Sequence) for one in (wanted, *get_args(wanted)))
    if isinstance(wanted, type) and issubclass(wanted, Enum):
        return wanted[text]
    if is_list:
        return msgspec.convert(text.split(",") if text else [], wanted, strict=False)
    return msgspec.convert(text, wanted, strict=False)
