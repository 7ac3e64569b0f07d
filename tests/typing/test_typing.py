"""Checks examples.py as a user would: outside the checkout, against the installed package, in strict mode."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

pytestmark = pytest.mark.integration

EXAMPLES: Final = Path(__file__).parent / "examples.py"
PYRIGHT_CONFIG: Final = {
    "typeCheckingMode": "strict",
    "reportUnnecessaryTypeIgnoreComment": "error",
    # The mistakes are expressions whose value nobody uses.
    "reportUnusedExpression": "none",
    "reportUnnecessaryIsInstance": "none",
}


def checked(command: list[str], folder: Path) -> str:
    """Run a type checker on a copy of examples.py in `folder`, assert that it succeeds, and return its output."""
    shutil.copy(EXAMPLES, folder / "examples.py")
    environment = {name: value for name, value in os.environ.items() if name not in ("MYPYPATH", "PYTHONPATH")}
    done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_examples_pass_mypy_in_strict_mode(tmp_path: Path) -> None:
    output = checked(
        [sys.executable, "-m", "mypy", "--strict", "--python-executable", sys.executable, "examples.py"], tmp_path
    )
    assert "Success: no issues found in 1 source file" in output


def test_the_examples_pass_pyright_in_strict_mode(tmp_path: Path) -> None:
    pyright = shutil.which("pyright", path=os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]))
    if pyright is None:
        pytest.skip("there is no pyright: pip install 'pyright[nodejs]'")
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(PYRIGHT_CONFIG), "utf-8")
    output = checked([pyright, "--project", ".", "--pythonpath", sys.executable], tmp_path)
    assert "0 errors, 0 warnings" in output


def test_the_typing_examples_run_without_errors() -> None:
    subprocess.run([sys.executable, str(EXAMPLES)], check=True)
