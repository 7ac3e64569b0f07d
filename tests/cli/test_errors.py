"""Expected errors are printed in one line. A bug keeps its traceback."""

import sys

import pytest

from pykraft.cli.shared.common import UsageError, run
from pykraft.core.migration.states import IllegalTransitionError
from pykraft.errors import MissingExtraError, require_extra


def raising(error):
    def command():
        raise error

    return command


def test_expected_errors_are_printed_without_a_traceback(capsys):
    errors = ExceptionGroup("both", [UsageError("no such file"), ExceptionGroup("inner", [OSError("disk full")])])
    assert run("log", raising(errors)) == 2
    assert capsys.readouterr().err == "pykraft log: no such file\npykraft log: disk full\n"


def test_an_illegal_transition_error_propagates_with_its_traceback():
    with pytest.raises(IllegalTransitionError):
        run("controller", raising(IllegalTransitionError.__new__(IllegalTransitionError)))


def test_an_exception_group_propagates_if_it_contains_an_unexpected_error():
    with pytest.raises(ExceptionGroup):
        run("log", raising(ExceptionGroup("both", [UsageError("no such file"), KeyError(1)])))


def test_the_error_for_a_missing_package_says_which_extra_to_install(monkeypatch):
    require_extra("trio", "tls", "--tls")
    monkeypatch.setitem(sys.modules, "trio", None)
    with pytest.raises(
        MissingExtraError, match=r"^--tls needs the package trio: install pykraft again with the extra \[tls\]$"
    ):
        require_extra("trio", "tls", "--tls")
