"""Lints the project's shell, JavaScript, Go and Java. The linters' settings and releases are in tools/linters.

Each test adds one file with a mistake to a copy of the sources, and expects the linter to name that file and no other.
"""

import os
import re
import shutil
import subprocess

import pytest

from pykraft.lab import programs
from tools.benchmarks.commits import ROOT

FOLDERS = ".ci", "docs", "pykraft", "tests", "tools"
STORED = ROOT / "tests/data"
"""What earlier releases have written, which is never edited."""
SHELL = re.compile(rb"#!.*\b(ba)?sh\n")


def needs(*programs):
    return pytest.mark.skipif(not all(map(shutil.which, programs)), reason=f"needs {' and '.join(programs)}")


def is_shell(path):
    return path.suffix in ("", ".sh") and path.is_file() and SHELL.match(path.read_bytes())


class Copy:
    """A directory with the linters' settings, the chosen sources of the project, and a source with a mistake."""

    def __init__(self, directory, is_chosen, mistake_name, mistake):
        self.directory = shutil.copytree(ROOT / "tools/linters", directory / "copy")
        paths = (path for folder in FOLDERS for path in (ROOT / folder).rglob("*") if is_chosen(path))
        sources = {str(path.relative_to(ROOT)): path.read_text() for path in paths if not path.is_relative_to(STORED)}
        assert sources
        self.names = [*sources, mistake_name]
        for name, text in {**sources, mistake_name: mistake}.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)

    def run(self, *command, **variables):
        streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.run(command, cwd=self.directory, env=os.environ | variables, text=True, **streams)

    def assert_only_the_mistake_is_found(self, *command, **variables):
        printed = self.run(*command, **variables).stdout
        assert [name for name in self.names if name in printed] == self.names[-1:], printed


@pytest.mark.integration
@needs("shellcheck")
def test_shellcheck(tmp_path):
    copy = Copy(tmp_path, is_shell, "tools/mistake", "#!/bin/sh\ncd somewhere\n")
    assert {".ci/run", "tools/test"} < {*copy.names}
    copy.assert_only_the_mistake_is_found("shellcheck", "--severity=warning", *copy.names)


@pytest.mark.integration
@needs("node", "npm")
def test_eslint(tmp_path):
    copy = Copy(tmp_path, lambda path: path.suffix in (".js", ".mjs"), "pykraft/mistake.js", "documnet.close();\n")
    installed = copy.run("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
    assert installed.returncode == 0, installed.stdout
    copy.assert_only_the_mistake_is_found("node_modules/.bin/eslint", *copy.names)


@pytest.mark.integration
@needs("go", "gofmt")
@pytest.mark.parametrize("packages", ["./docs/...", pytest.param("./...", marks=pytest.mark.nightly)])
def test_gofmt_and_go_vet(tmp_path, packages):
    """gofmt reads all files. To vet those that use a Kafka library, Go compiles three of them, which takes long."""
    mistake = 'package main\nimport "fmt"\nfunc main() { fmt.Printf("%d", "text") }\n'
    copy = Copy(tmp_path, lambda path: path.suffix == ".go", "docs/mistake/main.go", mistake)
    copy.assert_only_the_mistake_is_found("gofmt", "-l", *copy.names)
    if packages != "./...":
        (copy.directory / "docs/examples/go/migration_test.go").unlink()
    # With an empty cache, most of the time goes into compiling the libraries, which is quicker without optimization.
    vet = "go", "vet", "-gcflags=all=-N -l -dwarf=false", packages
    copy.assert_only_the_mistake_is_found(*vet, CGO_ENABLED="0", GOTOOLCHAIN="local", GOFLAGS="-buildvcs=false")


@pytest.mark.oracle
@needs("mvn")
@pytest.mark.skipif((programs.java_version() or 0) < 21, reason="Checkstyle needs Java 21")
def test_checkstyle(tmp_path):
    mistake = "import java.util.List;\n\nclass Mistake {}\n"
    copy = Copy(tmp_path, lambda path: path.suffix == ".java", "tools/Mistake.java", mistake)
    copy.assert_only_the_mistake_is_found("mvn", "--batch-mode", "--no-transfer-progress", "checkstyle:check")
