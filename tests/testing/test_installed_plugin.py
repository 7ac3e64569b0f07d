"""Tests pytest's assertion rewriting with pykraft installed from a wheel.

pytest rewrites fewer modules in an editable install.
"""

import pytest

from tools.installation.installed import install, run

USERS_TESTS = """
import sys

def rewritten():
    own = {name: module for name, module in sys.modules.copy().items() if name.startswith("pykraft.")}
    return [name for name, module in own.items() if "@pytest_ar" in vars(module)]

def test_only_the_plugin_is_rewritten(kraft_controller):
    assert "pykraft.testing.pytest_plugin" in rewritten()
    assert len(rewritten()) < 10

def test_own_assertion():
    assert [1, 2] == [1, 3]
"""


@pytest.mark.integration
def test_the_users_assertions_are_rewritten_and_pykrafts_are_not(tmp_path, tmp_path_factory):
    environment = install(tmp_path_factory.mktemp("installed"), "pytest")
    (tmp_path / "conftest.py").write_text("from pykraft.testing import controller\n")
    (tmp_path / "pykraft_test.py").write_text(USERS_TESTS)
    script = "import sys, pytest; before = sys.meta_path[:]; pytest.main(); sys.exit(sys.meta_path != before)"
    result = run("python", "-c", script, cwd=tmp_path, env=environment)
    assert "1 failed, 1 passed" in result.stdout, result.stdout
    assert "At index 1 diff: 2 != 3" in result.stdout
    assert result.returncode == 0
