"""The README's examples and the tutorials run as printed, in an empty directory, with pykraft from its wheel.

A tutorial's blocks are followed from top to bottom:

- `python`, `toml`, `text`: a file, whose first line is a comment with its name.
- `diff`: a change to the file that its first line names.
- `console`: commands and their output, in which `...` stands for any text. A command has to exit with 0 unless
  `echo $?` follows it. One that is marked for a second terminal runs until the next such command, on a free port.
- `sh`: the installation, and steps that need Java. They are not run.
"""

import doctest
import re
import shlex
import subprocess
import tarfile
from contextlib import ExitStack, contextmanager

import pytest

from pykraft.lab.ports import free_port
from pykraft.testing import EXAMPLE_LOG
from tools.installation.installed import ROOT, install, run

pytestmark = pytest.mark.integration

BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.DOTALL | re.MULTILINE)
SECOND_TERMINAL = "# in a second terminal"
PORT = "9093"
TIMEOUT_S = 240
APPLICATION = """#!/usr/bin/env python
import os, signal, time
from confluent_kafka import Producer

signals = []
signal.signal(signal.SIGTERM, lambda number, _frame: signals.append(number))
settings = {"enable.idempotence": True, "reconnect.backoff.max.ms": 200, "topic.metadata.refresh.interval.ms": 1000}
producer = Producer({"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], **settings})
while not signals:
    producer.produce("orders", str(time.monotonic_ns()))
    time.sleep(0.05)
producer.flush()
"""


@pytest.fixture(scope="module")
def environment(tmp_path_factory):
    variables = install(tmp_path_factory.mktemp("installed"), "pytest", "confluent-kafka")
    changing_the_output = ("PYTEST_", "CI", "BUILD_NUMBER", "FORCE_COLOR", "PY_COLORS", "PYKRAFT_")
    kept = {name: value for name, value in variables.items() if not name.startswith(changing_the_output)}
    return kept | {"COLUMNS": "80", "PYTHONUTF8": "1"}


@contextmanager
def serving(command, **options):
    """Run a server until the end of the block, and yield the first line that it prints."""
    with subprocess.Popen(shlex.split(command, comments=True), stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            yield process.stdout.readline()
        finally:
            process.terminate()


def write(language, block, directory):
    heading, *lines = block.splitlines(keepends=True)
    path = directory / re.fullmatch(r"# ([\w.]+)\n", heading)[1]
    if language == "diff":
        old, new = ("".join(line[1:] or line for line in lines if line[0] != other) for other in "+-")
        text = path.read_text("utf-8")
        assert text.count(old) == 1, block
        block = text.replace(old, new)
    path.write_text(block, "utf-8")


def require_output(command, shown, printed):
    flags = doctest.ELLIPSIS | doctest.NORMALIZE_WHITESPACE
    assert doctest.OutputChecker().check_output(shown, printed, flags), f"$ {command}\n{printed}"


@pytest.mark.parametrize("page", sorted(ROOT.glob("docs/tutorials/*.md")), ids=lambda page: page.stem)
def test_a_tutorial_can_be_followed(page, environment, tmp_path):
    options = {"cwd": tmp_path, "env": environment}
    codes = []
    with ExitStack() as second_terminal:
        for language, block in BLOCK.findall(page.read_text("utf-8").replace(PORT, str(free_port()))):
            if language == "sh":
                assert block.startswith(("pip install ", "# needs Java"))
            elif language != "console":
                write(language, block, tmp_path)
            else:
                for example in re.split(r"^\$ (?!echo \$\?)", block, flags=re.MULTILINE)[1:]:
                    command, _, rest = example.replace("\\\n", "").partition("\n")
                    shown, _, code = rest.partition("$ echo $?\n")
                    if command.endswith(SECOND_TERMINAL):
                        second_terminal.close()
                        require_output(command, shown, second_terminal.enter_context(serving(command, **options)))
                        continue
                    done = run("bash", "-c", command, timeout=TIMEOUT_S, **options)
                    require_output(command, shown, done.stdout)
                    assert done.returncode == int(code or 0), done.stdout
                    codes.append(done.returncode)
    assert 1 in codes, "a tutorial lets something fail"
    assert codes[-1] == 0


def test_the_readmes_examples_pass(environment, tmp_path):
    options = {"cwd": tmp_path, "env": environment}
    address = f"127.0.0.1:{free_port()}"
    found = BLOCK.findall((ROOT / "README.md").read_text("utf-8").replace(f"127.0.0.1:{PORT}", address))
    tests = [block for language, block in found if language == "python"]
    for number, block in enumerate(tests):
        (tmp_path / f"test_{number}.py").write_text(block, "utf-8")
    done = run("python", "-m", "pytest", "-q", timeout=TIMEOUT_S, **options)
    assert done.returncode == 0, done.stdout
    assert f"{len(tests)} passed" in done.stdout

    chaos, command = [block for _, block in found if "\npykraft " in block]
    (tmp_path / "app").write_text(APPLICATION, "utf-8")
    (tmp_path / "app").chmod(0o755)
    done = run("bash", "-e", "-c", chaos, timeout=TIMEOUT_S, **options)
    assert (done.returncode, "finalized" in done.stdout) == (0, True), done.stdout

    with serving(f"pykraft controller --listen {address}", **options):
        done = run("bash", "-e", "-c", command, timeout=TIMEOUT_S, **options)
    assert done.returncode == 0, done.stdout
    [shown] = [block for language, block in found if language == "text"]
    require_output(command, f"...{shown}", done.stdout)


def test_the_example_log_archive_matches_its_original_in_tests_data():
    with tarfile.open(EXAMPLE_LOG) as archive:
        [member] = archive
        assert archive.extractfile(member).read() == (ROOT / "tests/data" / member.name).read_bytes()
