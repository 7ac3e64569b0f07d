"""The base class of expected errors, and helpers for exception groups and for optional packages."""

from importlib.util import find_spec


class PykraftError(Exception):
    """An expected error: a wrong argument, setting or file, or a node that fails or cannot be reached.

    The message says what is wrong and what to do, so commands print it without a traceback. An exception that can only
    mean a bug in pykraft must not derive from this class.
    """


class MissingExtraError(PykraftError):
    """A feature needs an optional package. The message names the extra that installs the package."""


def require_extra(package: str, extra: str, needed_by: str) -> None:
    """Raise MissingExtraError unless `package` can be imported. `needed_by` names the setting, flag or command."""
    if find_spec(package) is None:
        raise MissingExtraError(
            f"{needed_by} needs the package {package}: install pykraft again with the extra [{extra}]"
        )


def is_expected(error: BaseException) -> bool:
    """Return whether an error is expected (PykraftError or OSError), and so is shown without a traceback."""
    return isinstance(error, PykraftError | OSError)


def root_causes(error: BaseException) -> list[BaseException]:
    """Return the errors in an exception group and its nested groups, or the error itself."""
    if isinstance(error, BaseExceptionGroup):
        return [cause for each in error.exceptions for cause in root_causes(each)]
    return [error]
