"""Adds the pages that are not in docs/ to the site: the top-level pages, and the reference generated from the code.

Called by mkdocs, see mkdocs.yml.
"""

import argparse
import inspect
import json
import os
import posixpath
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from _pytest.fixtures import getfixturemarker
from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import pykraft
import pykraft.testing
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.main import COMMANDS, make_parser
from pykraft.protocol import api, fields, layout, message
from pykraft.testing import pytest_plugin
from tools.manual.site_docstrings import with_code_blocks

ROOT: Final = Path(__file__).parents[2]
BESIDE_THE_CODE: Final = ("README.md", "CONTRIBUTING.md", "CHANGELOG.md")
GUIDE_BOOST: Final = 3.0
SEARCH_BOOSTS: Final = {
    "reference": 1.0,
    "CONTRIBUTING.md": 0.3,
    "internals": 0.3,
    "CHANGELOG.md": 0.1,
    "conformance": 0.01,
}
"""The weight in the site's search ranking, by top-level directory or page. Other pages get GUIDE_BOOST."""
_RETURNED_BY_LAB: Final = ("admin.ToolResult", "clients.Accounts", "process.EventProcess")
"""Classes that the lab's methods return. Their members are public, but their names and constructors are not."""


class PythonPage(NamedTuple):
    """A page of the Python API reference. `names` are the dotted names of the objects that it documents."""

    title: str
    summary: str
    names: list[str]


def _testing(names: str) -> list[str]:
    return [f"pykraft.testing.{name}" for name in names.split()]


_OF_LAB: Final = (
    "cluster.Lab",
    "nodes.Node",
    "nodes.PykraftNode",
    "nodes.ZooKeeperNode",
    "process.Process",
    "quorum.Quorum",
    "admin.AdminShell",
    "clients.Workload",
    "jars.ensure",
    *_RETURNED_BY_LAB,
)
PYTHON_PAGES: Final = {
    "handle": PythonPage(
        "Common members",
        "The set-up calls, rules and waits that every controller, quorum, cluster and replay has.",
        _testing("Handle MigrationControl BrokerProperties Mark"),
    ),
    "controller": PythonPage(
        "Controller",
        "The handle of `kraft_controller`. It also has the [common members][pykraft.testing.Handle].",
        _testing("controller Controller serve_controller"),
    ),
    "quorum": PythonPage(
        "Quorum",
        "The handle of `kraft_quorum`. It also has the [common members][pykraft.testing.Handle].",
        _testing("quorum Quorum"),
    ),
    "cluster": PythonPage(
        "Cluster",
        "The handle of `kraft_cluster`. It also has the [common members][pykraft.testing.Handle] and those of a"
        " [quorum][pykraft.testing.Quorum].",
        _testing("cluster Cluster Record InjectedFault ChaosRun ChaosReport Finding"),
    ),
    "replay": PythonPage(
        "Replay",
        "The handle of `kraft_replay`. It also has the [common members][pykraft.testing.Handle] and those of a"
        " [controller][pykraft.testing.Controller].",
        _testing("replay Replay EXAMPLE_LOG"),
    ),
    "migration": PythonPage(
        "Migration",
        "The handle of `kafka_migration`, with its brokers and controllers.",
        _testing("kafka_migration KafkaMigration MigratingBroker MigratingControllers"),
    ),
    "broker": PythonPage(
        "Broker",
        "The handle of a simulated broker, and of an in-memory broker of a cluster.",
        _testing("simulated_brokers SimulatedBroker StartBrokers"),
    ),
    "zookeeper": PythonPage(
        "In-memory ZooKeeper",
        "A ZooKeeper without Java, and its faults.",
        _testing("small_zookeeper FakeZooKeeper fake_zookeeper.Fault fake_zookeeper.FaultKind fake_zookeeper.On"),
    ),
    "lab": PythonPage(
        "Real Kafka",
        "The handle of `kafka_cluster`, and `pykraft.lab`. The members of `ToolResult`, `Accounts` and `EventProcess`"
        " are public, but the names of these classes may change.",
        [*_testing("kafka_cluster KafkaCluster"), *(f"pykraft.lab.{name}" for name in _OF_LAB)],
    ),
    "rules": PythonPage(
        "Rules and requests",
        "Fault rules, and the requests that rules and journals return.",
        [
            *_testing("Rule RequestRule CrashRule DiskRule ZooKeeperRule Rules Request Journal ErrorCode"),
            "pykraft.journal.file.read_journal",
        ],
    ),
    "async": PythonPage(
        "Asynchronous handles",
        "The members of a class such as `AsyncCluster` are described at the blocking class, `Cluster`.",
        [f"pykraft.testing.{name}" for name in pykraft.testing.__all__ if name.lower().startswith("async")]
        + _testing("in_thread"),
    ),
    "errors": PythonPage(
        "Errors",
        "The exceptions of `pykraft.testing`.",
        [f"pykraft.testing.{name}" for name in pykraft.testing.__all__ if name.endswith("Error")],
    ),
    "library": PythonPage(
        "Logs and images",
        "The names in `pykraft`. `pykraft.testing.MetadataImage` is the same class as `pykraft.MetadataImage`.",
        [f"pykraft.{name}" for name in pykraft.__all__ if name != "__version__"],
    ),
    "protocol": PythonPage(
        "Protocol",
        "The modules of `pykraft.protocol` that encode, decode and describe messages.",
        [f"{module.__name__}.{name}" for module in (api, message, fields, layout) for name in module.__all__],
    ),
}
"""The pages of the Python API reference, by file name. They cover the public API of docs/stability.md."""
_PYTHON_INTRODUCTION: Final = """# Python API

These pages describe the public functions and classes. Import them from `pykraft.testing`, unless a heading names
another module. [Protocol messages](../library.md#protocol-messages) explains the classes of Kafka's requests, responses
and records. Some classes also show internal members: [stability](../stability.md) says which are public.

| page | content |
|---|---|
| [Fixtures and marks](python/fixtures.md) | What the pytest plugin provides. |"""
_FIXTURES_INTRODUCTION: Final = """# Fixtures and marks

pytest finds these fixtures as soon as pykraft is installed. A mark with the name of a fixture gives it its options.
[Test with a controller](../../testing.md) has examples."""
_COMMANDS_INTRODUCTION: Final = """# Commands

This page has the `--help` of every command. [Choose a tool](../choosing.md) says which command fits which task."""
_LINK: Final = re.compile(r"\[([^\]]*)\]\((?!\w+:|#)([^)#]*)(#[^)]*)?\)")
_FUNCTION: Final = re.compile(r"`?(pykraft\.testing\.[a-z_]+)`?")
_CODE: Final = re.compile(r"<code>[^<]*</code>")
_OPTION: Final = re.compile(r"(?<![\w-])--[a-z][a-z-]*")
_LONG_NAME: Final = re.compile(r"<code>\w{30,}")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the top-level Markdown files and the generated reference to the site. Called by mkdocs."""
    pages = {name: (ROOT / name).read_text("utf-8") for name in BESIDE_THE_CODE}
    pages |= {f"reference/{name}.md": text for name, text in reference().items()}
    for name, text in pages.items():
        files.append(File.generated(config, name, content=text))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Set a page's search weight and rewrite its links for the site. Links to source files become plain text."""
    name = page.file.src_uri
    page.meta["search"] = {"boost": SEARCH_BOOSTS.get(name.partition("/")[0], GUIDE_BOOST)}
    directory = posixpath.dirname(name if name in BESIDE_THE_CODE else f"docs/{name}")

    def changed(link: re.Match[str]) -> str:
        text, path, anchor = link[1], posixpath.normpath(posixpath.join(directory, link[2])), link[3] or ""
        target = path if path in BESIDE_THE_CODE else path.removeprefix("docs/")
        if files.get_file_from_path(target) is None:
            return text
        return f"[{text}]({posixpath.relpath(target, posixpath.dirname(name) or '.')}{anchor})"

    return _LINK.sub(changed, markdown)


def on_page_content(html: str, **rest: Any) -> str:
    """Adjust line breaking in a page's HTML.

    Long identifiers may break after underscores, so that they do not widen a table. Command-line options do not break.
    """
    html = _CODE.sub(lambda code: _OPTION.sub(r'<span class="option">\g<0></span>', code[0]), html)
    return _LONG_NAME.sub(lambda name: name[0].replace("_", "_<wbr>"), html)


def reference() -> dict[str, str]:
    """Generate the Markdown reference of the commands and the Python API, and return it by page name."""
    os.environ["COLUMNS"] = "82"  # as wide as the site shows it
    parser = make_parser(COMMANDS)
    load_all(parser)
    rows = [f"| [{page.title}](python/{name}.md) | {page.summary} |" for name, page in PYTHON_PAGES.items()]
    return {
        "commands": "\n\n".join([_COMMANDS_INTRODUCTION, *map(_help, dict.fromkeys([parser, *subparsers(parser)]))]),
        "python": "\n".join([_PYTHON_INTRODUCTION, *rows]),
        "python/fixtures": "\n\n".join([_FIXTURES_INTRODUCTION, *_fixtures()]),
        **{f"python/{name}": _python_page(page) for name, page in PYTHON_PAGES.items()},
    }


def _fixtures() -> Iterator[str]:
    """Yield a Markdown section for each fixture of the pytest plugin."""
    described = {name.rpartition(".")[2]: name for page in reversed(PYTHON_PAGES.values()) for name in page.names}
    for name, fixture in vars(pytest_plugin).items():
        definition = getfixturemarker(fixture)
        if definition is None or name.startswith("_"):
            continue
        function = inspect.unwrap(fixture)
        facts = [f"- Scope: {definition.scope}"]
        classes = re.findall(r"\w+", function.__annotations__["return"])
        facts += [f"- Class: [`{word}`][{described[word]}]" for word in classes if word in described]
        if name in pytest_plugin.MARKS:
            facts.append(f"- Options of `@pytest.mark.{name}(…)`: {pytest_plugin.MARKS[name]}")
        text = "\n\n".join([f"## `{name}`", with_code_blocks(inspect.getdoc(function) or ""), "\n".join(facts)])
        yield _FUNCTION.sub(r"[`\1`][\1]", text)


def _python_page(page: PythonPage) -> str:
    return "\n\n".join([f"# {page.title}", page.summary, *map(_entry, page.names)])


def _entry(path: str) -> str:
    """Return the mkdocstrings directive that documents the object with the dotted name `path`.

    Only public constructors are shown. If a class has a public base class in `pykraft.testing`, it links to that class
    instead of repeating the inherited members.
    """
    module, _, name = path.rpartition(".")
    is_of_testing = module == "pykraft.testing"
    is_of_lab = module.startswith("pykraft.lab.") and not path.endswith(_RETURNED_BY_LAB)
    bases = getattr(getattr(pykraft.testing, name), "__bases__", ()) if is_of_testing else ()
    has_described_base = any(base.__name__ in pykraft.testing.__all__ for base in bases)
    options = {
        "show_root_full_path": not is_of_testing,
        "show_if_no_docstring": not name.startswith("Async") and name not in ("ErrorCode", "ApiKey"),  # Too many.
        "show_attribute_values": False,
        "show_bases": has_described_base,
        "inherited_members": not has_described_base,
        "filters": ["!^_"],
        "merge_init_into_class": is_of_lab or name in ("SimulatedBroker", "FakeZooKeeper", "Fault"),
    }
    return f"::: {path}\n    options: {json.dumps(options)}"


def _help(parser: argparse.ArgumentParser) -> str:
    """Return a section with the help of one command."""
    depth = min(4, 1 + len(parser.prog.split()))
    return f"{'#' * depth} {parser.prog}\n\n```text\n{parser.format_help().rstrip()}\n```"
