"""A path that cannot be examined is an error, and never counts as missing."""

import ast
import subprocess
import sys
from pathlib import Path

import pytest

import pykraft
from pykraft.common.path_checks import exists, is_dir, is_file

PACKAGE = Path(pykraft.__file__).parent
OWN_CHECKS = {
    "lab/guard.py": ["(PROC / 'self/stat').exists"],  # This script imports only the standard library.
    "security/key_stores.py": ["Path(f'/dev/fd/{reader}').exists"],  # Every error means that the pipe is unusable.
    "toolkit/log/files/archives.py": ["member.is_dir"],  # A member of a zip archive is no path.
}
AS_ORDINARY_USER = """
import os, sys
from pathlib import Path
from pykraft import open_log
from pykraft.common.path_checks import exists, is_dir, is_file

if os.geteuid() == 0:
    os.seteuid(65534)
for call in exists, is_dir, is_file, open_log:
    try:
        print(call(Path(sys.argv[1])))
    except Exception as error:
        print(error)
"""


@pytest.mark.parametrize("name", ["file", ".", "link", "missing", "file/below", "loop", "nul\0"])
def test_a_path_that_can_be_examined_gets_the_answers_of_pathlib(tmp_path, name):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "loop").symlink_to("loop")
    path = tmp_path / name
    assert (exists(path), is_dir(path), is_file(path)) == (path.exists(), path.is_dir(), path.is_file())


@pytest.mark.integration
def test_a_path_below_a_locked_directory_is_refused_with_the_cause(tmp_path):
    (tmp_path / "locked").mkdir(mode=0)
    command = [sys.executable, "-c", AS_ORDINARY_USER, tmp_path / "locked/log"]
    printed = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    assert ["Permission denied" in line for line in printed.splitlines()] == [True] * 4, printed


@pytest.mark.integration
def test_the_package_does_not_use_the_methods_of_pathlib_that_hide_errors():
    found = {
        str(file.relative_to(PACKAGE)): calls
        for file in PACKAGE.rglob("*.py")
        if (
            calls := [
                ast.unparse(node.func)
                for node in ast.walk(ast.parse(file.read_bytes()))
                if isinstance(node, ast.Call) and not node.args
                if getattr(node.func, "attr", "") in ("exists", "is_dir", "is_file")
            ]
        )
    }
    assert found == OWN_CHECKS
