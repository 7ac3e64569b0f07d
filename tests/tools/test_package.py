"""Tests that the wheel has exactly the package's files, and that pykraft works without its optional dependencies."""

import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
SHIPPED = {".css", ".gz", ".java", ".js", ".py", ".toml", ".tsv", ".txt", ".typed"}
OPTIONAL = ["cryptography", "gssapi", "jwt", "prometheus_client", "puresasl", "pyarrow", "rich", "shtab", "trustme"]


def run_without(libraries, program):
    blocked = f"import sys; sys.modules.update(dict.fromkeys({libraries!r}))\n"
    done = subprocess.run([sys.executable, "-c", blocked + program], capture_output=True, text=True, check=False)
    return done.returncode, done.stderr


def test_the_wheel_has_the_package_and_nothing_else(tmp_path):
    command = [sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", tmp_path]
    subprocess.run(command, cwd=ROOT, capture_output=True, check=True)
    with zipfile.ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        packed = {Path(name) for name in wheel.namelist() if ".dist-info/" not in name}
    assert packed == {path.relative_to(ROOT) for path in (ROOT / "pykraft").rglob("*") if path.suffix in SHIPPED}


def test_the_library_and_the_pytest_plugin_can_be_imported_without_trio():
    program = "from pykraft import *; import pykraft.testing.pytest_plugin, pykraft.cli.main, pykraft.cli.protocol"
    assert run_without(["trio"], program) == (0, "")


def test_the_cli_loads_and_a_cluster_starts_without_optional_dependencies():
    program = """
from pykraft.cli.completion import subparsers
from pykraft.cli.main import COMMANDS, make_parser
from pykraft.testing import *
assert list(subparsers(make_parser(COMMANDS)))
with cluster(1, listeners="PLAINTEXT://127.0.0.1:0") as c:
    c.create_topic("orders")
"""
    code, errors = run_without(OPTIONAL, program)
    assert code == 0, errors
