"""The examples of README, CONTRIBUTING and docs/ run exactly as printed, and whatever the pages name exists.

- `python`: the blocks of a page form one test module, which pytest runs without a conftest.py, beside incident/.
- `console`: the commands run in a shell and print what is shown. /var/kafka/metadata is a recorded log, and
  incident/ has the logs of tests/data/incident.
- `sh`: the commands and options exist. They need a cluster, as their first line says, or would change the checkout.
  Those that need a controller with the control interface run against one.
- `go`, `java`: parts of docs/examples, which test_recipes.py runs.
- `toml`: a file of fault rules, or a schedule.
"""

import io
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout, suppress
from functools import cache
from pathlib import Path
from typing import Final

import pytest

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.chaos.schedule import load_schedule
from pykraft.cli import main
from pykraft.cli.completion import subparsers
from pykraft.faults.plan import load_plan
from pykraft.faults.rule import Rules
from tests.support.command import started
from tests.support.proxies import behind_closed_proxy

ROOT: Final = Path(__file__).parents[2]
DATA: Final = ROOT / "tests/data/log/controller-3.9.1"
TIMEOUT_S: Final = 120
NEEDS: Final = "# needs "
CONTROL: Final = "127.0.0.1:8080"
NEEDS_CONTROL: Final = f"# needs a controller with --control {CONTROL}\n"
LOCAL: Final = ("tools/", "pip ", "python -m codegen")
"""The prefixes of commands that are not run, because they change the checkout or take minutes."""

FOREIGN_OPTIONS: Final = {
    "--no-initial-controllers",
    "--release-version",
    "--add-scram",
    "--feature",
    "--kafka",
    "--switch-interval",
    "--all",
    "--minutes",
    "--mixed",
    "--part",
    "--weeks",
    "--no-snapshots",
}
"""Options that the pages mention but that belong to Kafka's tools or to the scripts in tools/."""

NOTES: Final = ("tests/README.md", "tests/*/README.md", "tests/core/migration/kip-866.md", "tools/benchmarks/README.md")
"""Glob patterns for the contributors' Markdown pages outside docs/."""
ALL: Final = {
    str(path.relative_to(ROOT)): path.read_text("utf-8")
    for pattern in ("*.md", "docs/*.md", "docs/internals/*.md", "docs/reference/*.md", "docs/tutorials/*.md", *NOTES)
    for path in sorted(ROOT.glob(pattern))
}
PAGES: Final = {
    name: text for name, text in ALL.items() if not re.search(r"tutorials/|adding-an?-(api|case|record)", name)
}
"""The Markdown pages whose code blocks are tested here. test_tutorials.py and test_adding_*.py cover the rest."""
WITH_FORMER_OPTIONS: Final = ("CHANGELOG.md",)


def blocks(text: str, language: str) -> list[str]:
    return re.findall(rf"^```{language}\n(.*?)^```$", text, re.DOTALL | re.MULTILINE)


def with_blocks(language: str, *, needs_kafka: bool = False) -> pytest.MarkDecorator:
    """Return a mark that parametrizes a test with each page that has a code block in `language`."""
    names = [
        name
        for name, text in PAGES.items()
        if any(block.startswith(NEEDS) == needs_kafka for block in blocks(text, language))
    ]
    assert names
    return pytest.mark.parametrize("page", names)


def run_python(page: str, folder: Path, *, needs_kafka: bool) -> None:
    """Run a page's Python blocks as one pytest module. Code outside test functions runs on import."""
    found = [block for block in blocks(PAGES[page], "python") if block.startswith(NEEDS) == needs_kafka]
    (folder / "test_page.py").write_text("\n\n".join([*found, "def test_it_can_be_imported(): pass\n"]))
    shutil.copytree(ROOT / "tests/data/incident", folder / "incident")
    command = [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "no:cacheprovider"]
    if "`trio_mode = true`" in PAGES[page]:
        command += ["-o", "trio_mode=true"]
    environment = {**(os.environ if needs_kafka else behind_closed_proxy()), "PYTHONPATH": str(ROOT)}
    if "import pytest_asyncio" in PAGES[page]:  # tools/setup installs it beside the environment's packages.
        environment["PYTHONPATH"] += f"{os.pathsep}{Path(pytest.__file__).parents[4] / 'pytest-asyncio'}"
        command += ["-o", "asyncio_default_fixture_loop_scope=function"]
    done = subprocess.run([*command, "."], cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.integration
@with_blocks("python")
def test_python_examples_run(page: str, tmp_path: Path) -> None:
    run_python(page, tmp_path, needs_kafka=False)


@pytest.mark.integration
@pytest.mark.parametrize("page", ["docs/cluster.md", "docs/reference/cluster.md"])
def test_the_examples_in_cluster_md_pass_under_a_frozen_clock(page: str, tmp_path: Path) -> None:
    (tmp_path / "conftest.py").write_text('import freezegun\nfreezegun.freeze_time("2024-01-01").start()\n')
    run_python(page, tmp_path, needs_kafka=False)


@pytest.mark.kafka
@with_blocks("python", needs_kafka=True)
def test_python_examples_that_need_real_kafka_succeed(page: str, tmp_path: Path, kafka_class_path: str) -> None:
    run_python(page, tmp_path, needs_kafka=True)


@pytest.mark.kafka
@pytest.mark.parametrize("version", ["3.9.1", "4.1.2"])
def test_a_real_broker_starts_with_the_documented_settings(version: str, tmp_path: Path, kafka_class_path: str) -> None:
    from pykraft.lab import jars, tools
    from pykraft.lab.cluster import BROKER_HEAP_MB, Lab
    from pykraft.lab.jvm import jvm_command
    from pykraft.lab.ports import free_port
    from pykraft.lab.process import Process

    class_path = jars.ensure(version)
    [settings] = blocks(PAGES["docs/controller.md"], "properties")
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


@pytest.mark.integration
@with_blocks("console")
def test_console_examples_print_their_documented_output(page: str, tmp_path: Path) -> None:
    shutil.copytree(DATA, tmp_path / "metadata")
    shutil.copytree(ROOT / "tests/data/incident", tmp_path / "incident")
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
    """Assert that the command prints the events in `shown`, with the same keys, and creates its data directory."""
    _, *arguments = shlex.split(command.replace(":9093", ":0"))
    with started(*arguments, cwd=folder) as controller:
        printed = [json.loads(controller.line()) for _ in shown]
    assert [(e["event"], e.keys()) for e in printed] == [(e["event"], e.keys()) for e in map(json.loads, shown)]
    assert (folder / arguments[arguments.index("--data") + 1] / "meta.properties").exists()


def test_the_documented_fault_rules_can_be_loaded(tmp_path: Path) -> None:
    [block] = blocks(PAGES["docs/faults.md"], "toml")
    (tmp_path / "plan.toml").write_text(block)
    load_plan(tmp_path / "plan.toml", Rules())


def test_the_documented_chaos_schedule_can_be_loaded(tmp_path: Path) -> None:
    [block] = blocks(PAGES["docs/reference/chaos.md"], "toml")
    (tmp_path / "schedule.toml").write_text(block)
    assert len(load_schedule(tmp_path / "schedule.toml").steps) == 2


@contextmanager
def controlled(folder: Path) -> Iterator[str]:
    """Run a controller with a simulated broker 2, and yield the address of its HTTP control interface."""
    arguments = ["--listen", "127.0.0.1:0", "--control", "127.0.0.1:0", "--data", str(folder)]
    with started("controller", *arguments) as controller:
        ready = controller.ready
        host, _, port = ready["listener"].rpartition(":")
        with running([SimulatedBroker(2, ready["cluster_id"], (host, int(port)))]):
            yield ready["control"]


def run_with_control(control: str, folder: Path, command: list[str]) -> None:
    environment = {**behind_closed_proxy(), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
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


@pytest.mark.integration
def test_the_documented_http_control_commands_succeed_on_a_running_controller(tmp_path: Path) -> None:
    with controlled(tmp_path) as control:
        run_with_control(control, tmp_path, ["pykraft", "faults", "brokers", "id=2", "wait_s=20", "--control", control])
        for page in PAGES.values():
            for block in blocks(page, "sh"):
                if block.startswith(NEEDS_CONTROL):
                    commands = block.replace("curl ", "curl --fail-with-body ")
                    run_with_control(control, tmp_path, ["bash", "-e", "-o", "pipefail", "-c", commands])


@pytest.mark.parametrize("language", ["go", "java"])
def test_go_and_java_code_blocks_are_excerpts_of_the_tested_example_files(language: str) -> None:
    sources = [path.read_text("utf-8") for path in (ROOT / "docs/examples").rglob(f"*.{language}")]
    found = [block for page in PAGES.values() for block in blocks(page, language)]
    assert found
    assert [block for block in found if not any(block in source for source in sources)] == []


@cache
def usage(*command: str) -> str:
    """The help of a command, or "" if there is no such command."""
    printed = io.StringIO()
    with redirect_stdout(printed), redirect_stderr(io.StringIO()), suppress(SystemExit):
        main.main([*command, "--help"])
    return printed.getvalue()


def options(*command: str) -> set[str]:
    """The options that a command's help shows."""
    return set(re.findall(r"(?<![\w-])--[a-z-]+", usage(*command)))


@cache
def subcommands(command: str) -> list[str]:
    names = (each.prog.split() for each in subparsers(main.make_parser(main.COMMANDS)))
    return [name[2] for name in names if len(name) == 3 and name[1] == command]


def prose(text: str) -> str:
    return re.sub(r"^```.*?^```$", "", text, flags=re.DOTALL | re.MULTILINE)


@pytest.mark.parametrize(
    "page",
    [name for name in PAGES if name not in WITH_FORMER_OPTIONS],
)
def test_every_documented_command_and_its_options_exist(page: str) -> None:
    text = PAGES[page]
    lines = re.findall(r"`((?:pykraft|tools/\w+) [^`]+)`", prose(text))
    for block in blocks(text, "sh"):
        assert block.startswith((NEEDS, *LOCAL)), f"{page}: begin the block with {NEEDS!r}, or make it a console block"
        lines += block.replace("\\\n", "").splitlines()
    for line in (line for line in lines if line.startswith(("pykraft ", "tools/"))):
        program, *words = shlex.split(line, comments=True)
        if program.startswith("tools/"):
            assert os.access(ROOT / program, os.X_OK), line
        elif not words[0].startswith("-"):
            assert words[0] in main.COMMANDS, line
            below = subcommands(words[0])
            command = words[: 2 if below else 1]
            assert not below or set(command[1:]) <= set(below), line
            own = words[: words.index("--")] if "--" in words else words
            assert {word for word in own if word.startswith("--")} <= options(*command), f"{page}: {line}"


def test_every_option_mentioned_without_its_command_exists() -> None:
    commands = [(name, *below) for name in main.COMMANDS for below in [(), *zip(subcommands(name))]]
    known = FOREIGN_OPTIONS.union(*(options(*command) for command in commands))
    manual = {
        name: text for name, text in PAGES.items() if name.startswith("docs/") and name not in WITH_FORMER_OPTIONS
    }
    named = {(name, option) for name, text in manual.items() for option in re.findall(r"`(--[a-z-]+)", prose(text))}
    assert len(named) > 50
    assert {each for each in named if each[1] not in known} == set()


def test_the_documented_options_of_lab_migrate_exist() -> None:
    named = set(re.findall(r"^\| `(--[a-z-]+)", PAGES["docs/lab.md"], re.MULTILINE))
    assert len(named) > 5
    assert named <= options("lab", "migrate")


def test_every_dependency_and_extra_is_explained() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    wanted = [re.split(r"[^\w-]", dependency)[0] for dependency in project["dependencies"]]
    assert re.findall(r"^\| \[([\w-]+)\]\(https", ALL["docs/install.md"], re.MULTILINE) == wanted
    extras = list(project["optional-dependencies"])
    with_packages = [extra for extra in extras if project["optional-dependencies"][extra]]
    assert re.findall(r"^\| `(\w+)` \|", ALL["docs/install.md"], re.MULTILINE) == with_packages
    assert [extra for extra in with_packages if f"`{extra}`" not in ALL["README.md"]] == []


def test_every_module_named_in_the_architecture_page_exists() -> None:
    named = re.findall(r"`((?!pykraft/|tests/)[\w/]+(?:\.py|/))`", ALL["docs/internals/architecture.md"])
    assert len(named) > 50
    assert [path for path in named if not (ROOT / "pykraft" / path).exists()] == []


def test_the_readme_links_to_every_page_of_the_manual() -> None:
    pages = [str(path.relative_to(ROOT)) for path in ROOT.glob("docs/*.md")]
    assert [page for page in pages if f"]({page})" not in ALL["README.md"]] == []


def test_the_index_links_to_every_page_of_the_reference() -> None:
    pages = {path.name for path in ROOT.glob("docs/reference/*.md")} - {"README.md"}
    assert [page for page in pages if f"]({page})" not in ALL["docs/reference/README.md"]] == []


def test_the_wheel_has_no_markdown() -> None:
    """The wheel is exactly the package directory."""
    build = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["hatch"]["build"]
    assert build == {"targets": {"wheel": {"packages": ["pykraft"]}}}
    assert list((ROOT / "pykraft").rglob("*.md")) == []


def test_every_docs_page_mentioned_in_the_source_code_exists() -> None:
    paths = [path for name in ("pykraft", "codegen", "tools") for path in (ROOT / name).rglob("*.py")]
    named = {(path.name, page) for path in paths for page in re.findall(r"\bdocs/[\w/-]+\.md", path.read_text("utf-8"))}
    assert named
    assert {each for each in named if not (ROOT / each[1]).exists()} == set()


@pytest.mark.parametrize("page", ALL)
def test_every_relative_link_points_to_an_existing_file_and_anchor(page: str) -> None:
    directory = (ROOT / page).parent
    for link in re.findall(r"\]\(([^)\s]+)\)", prose(ALL[page])):
        file, _, anchor = link.partition("#")
        if file.startswith("https://"):
            continue
        target = directory / file if file else ROOT / page
        assert target.exists(), f"{page}: {link}"
        if anchor:
            titles = re.findall(r"^#+ (.*)$", target.read_text("utf-8"), re.MULTILINE)
            anchors = [re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles]
            assert anchor in anchors, f"{page}: {link}"


@pytest.mark.parametrize("page", PAGES)
def test_every_path_that_a_page_names_exists(page: str) -> None:
    named = re.findall(r"`((?:pykraft|tools|schemas|codegen|tests|docs)/[\w/.-]*)`", PAGES[page])
    assert [path for path in named if not (ROOT / path).exists()] == []
