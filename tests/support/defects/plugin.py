"""Fails a test during which pykraft catches and logs an internal error (a defect), in any thread or subprocess.

A test that provokes a defect has the mark `defect(PATTERN)`, and fails unless a logged message or traceback matches.
"""

import re
from tempfile import NamedTemporaryFile

import pytest

from tests.support.defects.startup import sitecustomize


class CaughtDefects:
    def __init__(self, config):
        self._file = NamedTemporaryFile(prefix="caught-defects-", buffering=0)  # noqa: SIM115 - closed with the run
        self._missing_patterns = set()
        environment = pytest.MonkeyPatch()
        for name, value in sitecustomize.environment_for(self._file.name).items():
            environment.setenv(name, value)
        config.add_cleanup(environment.undo)
        config.add_cleanup(self._file.close)
        config.addinivalue_line("markers", "defect(pattern): provokes a defect that pykraft catches and logs")

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item):
        result = yield
        self._missing_patterns = _expected_patterns(item)
        self._check(item)
        return result

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_teardown(self, item):
        try:
            result = yield
            self._check(item)
            if self._missing_patterns:
                pytest.fail(f"pykraft caught no defect that matches {sorted(self._missing_patterns)}", pytrace=False)
            return result
        finally:
            self._file.read()  # The next test is not to blame if this teardown has failed.
            self._missing_patterns = set()

    def _check(self, item):
        """Fail the test if pykraft has logged an unexpected internal error since the last check."""
        unexpected = []
        for defect in filter(None, self._file.read().decode(errors="replace").split(sitecustomize.SEPARATOR)):
            matching = {pattern for pattern in _expected_patterns(item) if re.search(pattern, defect)}
            self._missing_patterns -= matching
            if not matching:
                unexpected.append(defect)
        if unexpected:
            advice = "If the test provokes it, add @pytest.mark.defect(PATTERN)."
            message = f"pykraft caught a defect of its own (the first of {len(unexpected)}): {unexpected[0]}\n{advice}"
            pytest.fail(message, pytrace=False)


def _expected_patterns(item):
    return {mark.args[0] for mark in item.iter_markers("defect")}
