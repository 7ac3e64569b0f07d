"""Builds the command line that runs a single conformance case, for readers who have no report yet."""

from typing import Any, Final

from pykraft.conformance.case import Case, Level, Option
from pykraft.core.controller.releases import Release

_USUAL_RELEASE: Final = Release(3, 9)
_BROKER: Final = "-- START_COMMAND {properties}"
_COMMANDS: Final = {
    "C": ("controller", "--bootstrap-controller HOST:PORT"),
    "B": ("broker", _BROKER),
    "Z": ("broker", f"--mode zookeeper --zookeeper HOST:PORT {_BROKER}"),
}
"""The subcommand and the target's arguments, by the first letter of a case's id."""
_VALUES: Final = {Option.ZOOKEEPER: "HOST:PORT", Option.RESTART_COMMAND: "COMMAND"}


def command(case: Case[Any]) -> str:
    """Return the command line that runs only this case, with upper-case placeholders for the user to fill in."""
    kind, target = _COMMANDS[case.id[0]]
    arguments = ["pykraft conformance", kind, "--case", case.id]
    if case.level is Level.KAFKA:
        release = _USUAL_RELEASE if case.applies_to(_USUAL_RELEASE) else case.until or case.since
        arguments += "--release", str(release)
    arguments += (f"{each} {_VALUES.get(each, '')}".rstrip() for each in case.options)
    return " ".join([*arguments, target])
