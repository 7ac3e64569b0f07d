"""The examples of README, CONTRIBUTING and docs/ run as they stand there, and what the pages name exists.

- `python`: the blocks of a page are one test module, which pytest runs.
- `console`: the commands run in a shell and print what is shown. /var/kafka/metadata is a recorded log.
- `sh`: the commands and options exist. They need a cluster, as their first line says, or would change the checkout.
  Those that need a controller with a control interface run with one, as do `java` blocks.
- `toml`: a plan of fault rules.

A page that another module of these tests names is left to that module.
"""

from __future__ import annotations

import io
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout, suppress
from functools import cache
from pathlib import Path
from typing import Final

import pytest

import pykraft.testing
from pykraft.cli import main
from pykraft.fakes.broker.broker import SimulatedBroker, running
from pykraft.faults.plan import load_plan
from pykraft.faults.rule import Rules

ROOT: Final = Path(__file__).parents[2]
DATA: Final = ROOT / "tests/data/log/controller-3.9.1"
TIMEOUT_S: Final = 120
NEEDS: Final = "# needs "
CONTROL: Final = "127.0.0.1:8080"
NEEDS_CONTROL: Final = f"# needs a controller with --control {CONTROL}\n"
LOCAL: Final = ("tools/", "pip ", "python -m codegen")
"""How a command begins that changes the checkout, or takes minutes."""

CONFTEST: Final = '''
from contextlib import ExitStack
from pathlib import Path

import pytest

from pykraft.fakes.broker.broker import SimulatedBroker, running


@pytest.fixture(autouse=True)
def brokers(request):
    """`start_my_brokers` and `start_my_broker` stand for what a reader has."""
    with ExitStack() as stack:

        def start_my_broker(properties):
            formatted = (Path(properties["log.dirs"]) / "meta.properties").read_text()
            cluster_id = next(line[11:] for line in formatted.splitlines() if line.startswith("cluster.id="))
            host, port = properties["controller.quorum.voters"].partition("@")[2].split(":")
            broker = SimulatedBroker(int(properties["node.id"]), cluster_id, (host, int(port)))
            stack.enter_context(running([broker]))

        request.module.start_my_broker = start_my_broker

        def start_my_brokers(quorum_voters, cluster_id):
            node_id, _, address = quorum_voters.partition("@")
            host, _, port = address.rpartition(":")
            assert node_id == "1"
            stack.enter_context(running([SimulatedBroker(2, cluster_id, (host, int(port)))]))

        request.module.start_my_brokers = start_my_brokers
        yield
'''


def own_tests() -> str:
    """The text of the modules that test a page by themselves."""
    modules = {*(ROOT / "tests").glob("test_*.py"), *(ROOT / "tests/docs").glob("test_*.py")} - {Path(__file__)}
    return "".join(module.read_text("utf-8") for module in modules)


ALL: Final = {
    str(path.relative_to(ROOT)): path.read_text("utf-8")
    for path in [ROOT / "README.md", ROOT / "CONTRIBUTING.md", ROOT / "CHANGELOG.md", *sorted(ROOT.glob("docs/*.md"))]
}
PAGES: Final = {name: text for name, text in ALL.items() if Path(name).name not in own_tests()}


def blocks(text: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def with_blocks(language: str, *, needs_kafka: bool = False) -> pytest.MarkDecorator:
    """The pages that have such blocks."""
    names = [
        name
        for name, text in PAGES.items()
        if any(block.startswith(NEEDS) == needs_kafka for block in blocks(text, language))
    ]
    assert names
    return pytest.mark.parametrize("page", names)


def run_python(page: str, folder: Path, *, needs_kafka: bool) -> None:
    """Run a page's blocks as one module of tests; blocks without any run when it is imported."""
    found = [block for block in blocks(PAGES[page], "python") if block.startswith(NEEDS) == needs_kafka]
    (folder / "conftest.py").write_text(CONFTEST)
    (folder / "test_page.py").write_text("\n\n".join([*found, "def test_it_can_be_imported(): pass\n"]))
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-o", "trio_mode=true", "-p", "no:cacheprovider"]
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    done = subprocess.run([*command, "."], cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@with_blocks("python")
def test_python_examples_run(page: str, tmp_path: Path) -> None:
    run_python(page, tmp_path, needs_kafka=False)


@pytest.mark.kafka
@with_blocks("python", needs_kafka=True)
def test_python_examples_on_real_kafka_run(page: str, tmp_path: Path, kafka_class_path: str) -> None:
    run_python(page, tmp_path, needs_kafka=True)


@pytest.mark.kafka
@pytest.mark.parametrize("version", ["3.9.1", "4.1.2"])
def test_a_broker_starts_with_the_settings_shown(version: str, tmp_path: Path, kafka_class_path: str) -> None:
    from pykraft.lab import jars, tools
    from pykraft.lab.cluster import BROKER_HEAP_MB, Lab, free_port
    from pykraft.lab.process import Process, jvm_command

    class_path = jars.ensure(version)
    [settings] = blocks(PAGES["docs/command-line.md"], "properties")
    with Lab(tmp_path, version) as lab, pykraft.testing.controller() as c:
        for shown, own in {
            "127.0.0.1:9093": c.address,
            "9092": free_port(),
            "/tmp/broker-2": tmp_path / "data",
        }.items():
            assert shown in settings
            settings = settings.replace(shown, str(own))
        path = tmp_path / "server.properties"
        path.write_text(settings)
        arguments = ("format", "--config", str(path), f"--cluster-id={c.cluster_id}")
        tools.run("kafka.tools.StorageTool", *arguments, version=version)
        command = jvm_command(
            version, tmp_path, "kafka.Kafka", [str(path)], class_path=class_path, heap_mb=BROKER_HEAP_MB
        )
        lab.own(Process("broker", command, tmp_path).start())
        c.wait_event("broker_unfenced", TIMEOUT_S, broker_id=2)


@with_blocks("console")
def test_commands_print_what_is_shown(page: str, tmp_path: Path) -> None:
    shutil.copytree(DATA, tmp_path / "metadata")
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    for block in blocks(PAGES[page], "console"):
        for example in block.removeprefix("$ ").split("\n$ "):
            command, _, shown = example.partition("\n")
            if command.startswith("pykraft controller"):
                require_events(command, shown.splitlines(), tmp_path)
                continue
            command = command.replace("/var/kafka/metadata", str(tmp_path / "metadata"))
            done = subprocess.run(
                ["bash", "-c", command],
                cwd=tmp_path,
                env=environment,
                capture_output=True,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
            assert done.stdout.strip("\n") == shown.strip("\n"), command + done.stderr


def require_events(command: str, shown: list[str], folder: Path) -> None:
    """A controller prints these events, with other values, and keeps its data where the command says."""
    _, *arguments = shlex.split(command.replace(":9093", ":0"))
    process = subprocess.Popen(
        [sys.executable, "-m", "pykraft", *arguments], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    with process:
        assert process.stdout is not None
        printed = [json.loads(process.stdout.readline()) for _ in shown]
        process.send_signal(signal.SIGTERM)
        assert process.wait(30) == 0
    assert [(e["event"], e.keys()) for e in printed] == [(e["event"], e.keys()) for e in map(json.loads, shown)]
    assert (folder / arguments[arguments.index("--data") + 1] / "meta.properties").exists()


@with_blocks("toml")
def test_plans_can_be_loaded(page: str, tmp_path: Path) -> None:
    for block in blocks(PAGES[page], "toml"):
        (tmp_path / "plan.toml").write_text(block)
        load_plan(tmp_path / "plan.toml", Rules())


@contextmanager
def controlled(folder: Path) -> Iterator[str]:
    """The address of the control interface of a controller with a broker 2."""
    arguments = ["--listen", "127.0.0.1:0", "--control", "127.0.0.1:0", "--data", str(folder)]
    with subprocess.Popen(
        [sys.executable, "-m", "pykraft", "controller", *arguments], stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        ready = json.loads(process.stdout.readline())
        host, _, port = ready["listener"].rpartition(":")
        with running([SimulatedBroker(2, ready["cluster_id"], (host, int(port)))]):
            yield ready["control"]
        process.send_signal(signal.SIGTERM)


def run_with_control(control: str, folder: Path, command: list[str]) -> None:
    environment = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    done = subprocess.run(
        [word.replace(CONTROL, control) for word in command],
        cwd=folder,
        env=environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_a_running_controller_takes_the_commands_shown(tmp_path: Path) -> None:
    with controlled(tmp_path) as control:
        run_with_control(control, tmp_path, ["pykraft", "faults", "brokers", "id=2", "wait_s=20", "--control", control])
        for page in PAGES.values():
            for block in blocks(page, "sh"):
                if block.startswith(NEEDS_CONTROL):
                    commands = block.replace("curl ", "curl --fail-with-body ")
                    run_with_control(control, tmp_path, ["bash", "-e", "-c", commands])


@pytest.mark.oracle
@with_blocks("java")
def test_java_examples_run(page: str, tmp_path: Path) -> None:
    for block in blocks(PAGES[page], "java"):
        with controlled(tmp_path) as control:
            (tmp_path / "Example.java").write_text(block.replace(CONTROL, control))
            run_with_control(control, tmp_path, ["java", "Example.java"])


@cache
def usage(*command: str) -> str:
    """The help of a command and of those below it."""
    printed = io.StringIO()
    with redirect_stdout(printed), suppress(SystemExit):
        main.main([*command, "--help"])
    return printed.getvalue()


def subcommands(command: str) -> list[str]:
    """Such as dump, verify, … of `log`; none of `controller`."""
    found = re.search(r"usage: pykraft \w+ \[-h\]\s+([\w|-]+)(?=\s|$)", usage(command))
    return found[1].split("|") if found and "|" in found[1] else []


@pytest.mark.parametrize("page", PAGES)
def test_every_command_exists_with_its_options(page: str) -> None:
    text = PAGES[page]
    in_blocks = [line for block in blocks(text, "sh") for line in block.splitlines()]
    for block in blocks(text, "sh"):
        assert block.startswith((NEEDS, *LOCAL)), f"{page}: begin the block with {NEEDS!r}, or make it a console block"
    prose = re.sub(r"^```.*?^```$", "", text, flags=re.DOTALL | re.MULTILINE)
    for line in [*in_blocks, *re.findall(r"`((?:pykraft|tools/\w+) [^`]+)`", prose)]:
        program, *words = shlex.split(line, comments=True) or [""]
        if program.startswith("tools/"):
            assert os.access(ROOT / program, os.X_OK), line
            program, words = "pykraft", ["lab", "migrate", *words] if program == "tools/demo" else []
        if program != "pykraft" or not words or words[0].startswith("-"):
            continue
        below = re.findall(r"^ {4}(\w+)\b", usage(words[0]), re.MULTILINE) + subcommands(words[0])
        command = words[: 2 if len(words) > 1 and words[1] in below else 1]
        assert command[0] in main.COMMANDS, line
        own = words[: words.index("--")] if "--" in words else words
        known = usage(*command)
        assert [word for word in own if word.startswith("--") and word not in known] == [], f"{page}: {line}"


def test_the_options_of_the_demo_are_those_it_has() -> None:
    named = set(re.findall(r"^\| `(--[a-z-]+)", PAGES["docs/lab.md"], re.MULTILINE))
    assert len(named) > 5
    assert {option for option in named if option not in usage("lab", "migrate")} == set()


def test_the_readme_says_what_each_dependency_is_for() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    wanted = [re.split(r"[^\w-]", dependency)[0] for dependency in project["dependencies"]]
    assert re.findall(r"^\| \[([\w-]+)\]\(https", ALL["README.md"], re.MULTILINE) == wanted


@pytest.mark.parametrize("page", ALL)
def test_every_link_leads_somewhere(page: str) -> None:
    folder = (ROOT / page).parent
    text = re.sub(r"^```.*?^```$", "", ALL[page], flags=re.DOTALL | re.MULTILINE)
    for link in re.findall(r"\]\(([^)\s]+)\)", text):
        file, _, anchor = link.partition("#")
        if file.startswith("https://"):
            continue
        target = folder / file if file else ROOT / page
        assert target.exists(), f"{page}: {link}"
        if anchor:
            titles = re.findall(r"^#+ (.*)$", target.read_text("utf-8"), re.MULTILINE)
            anchors = [re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles]
            assert anchor in anchors, f"{page}: {link}"


@pytest.mark.parametrize("page", PAGES)
def test_every_path_it_names_exists(page: str) -> None:
    named = re.findall(r"`((?:pykraft|tools|schemas|codegen|tests|docs)/[\w/.-]*)`", PAGES[page])
    assert [path for path in named if not (ROOT / path).exists()] == []
