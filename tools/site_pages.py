"""Adds the pages that are not in docs/ to the site: the top-level pages, and the reference generated from the code.

Called by mkdocs, see mkdocs.yml.
"""

from __future__ import annotations

import argparse
import json
import os
import posixpath
import re
from pathlib import Path
from typing import Any, Final

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import pykraft
import pykraft.testing
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.main import COMMANDS, make_parser
from pykraft.protocol import api, fields, layout, message

ROOT: Final = Path(__file__).parents[1]
BESIDE_THE_CODE: Final = ("README.md", "CONTRIBUTING.md", "CHANGELOG.md")
_RETURNED_BY_LAB: Final = ("admin.ToolResult", "clients.Accounts", "process.EventProcess")
"""The classes of results whose members are public, although their names and constructors are not."""
PUBLIC_MODULES: Final = {
    "pykraft.testing": pykraft.testing.__all__,
    "pykraft.testing.fake_zookeeper": ["Fault", "FaultKind", "On"],
    "pykraft": [name for name in pykraft.__all__ if name != "__version__"],
    "pykraft.journal.file": ["read_journal"],
    "pykraft.lab": [
        "cluster.Lab", "nodes.Node", "nodes.PykraftNode", "nodes.ZooKeeperNode", "process.Process", "quorum.Quorum",
        "admin.AdminShell", "clients.Workload", "jars.ensure", *_RETURNED_BY_LAB,
    ],
    **{module.__name__: module.__all__ for module in (api, message, fields, layout)},
}  # fmt: skip
"""The names that docs/stability.md calls public, by the module or package that has them."""
_PYTHON_INTRODUCTION: Final = """# Python API

This page describes the public functions and classes by module. The [pytest fixtures](../testing.md#fixtures)
return the classes of `pykraft.testing`. [Protocol messages](../messages.md) explains the classes of Kafka's requests,
responses and records. Some classes also show internal members: [stability](../stability.md) says which are public.

The members of a class such as `AsyncCluster` are described at the blocking class, `Cluster`. The lab's methods return
`ToolResult`, `Accounts` and `EventProcess`: their members are public, but their names may change."""
_COMMANDS_INTRODUCTION: Final = """# Commands

This page has the `--help` of every command. [Choose a tool](../choosing.md) says which command fits which task."""
_LINK: Final = re.compile(r"\[([^\]]*)\]\((?!\w+:|#)([^)#]*)(#[^)]*)?\)")
_CODE: Final = re.compile(r"<code>[^<]*</code>")
_OPTION: Final = re.compile(r"(?<![\w-])--[a-z][a-z-]*")
_LONG_NAME: Final = re.compile(r"<code>\w{30,}")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages."""
    pages = {name: (ROOT / name).read_text("utf-8") for name in BESIDE_THE_CODE}
    pages |= {f"reference/{name}.md": text for name, text in reference().items()}
    for name, text in pages.items():
        files.append(File.generated(config, name, content=text))
    return files


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Point links to pages of the site, and turn links to other source files into text."""
    name = page.file.src_uri
    folder = posixpath.dirname(name if name in BESIDE_THE_CODE else f"docs/{name}")

    def changed(link: re.Match[str]) -> str:
        text, path, anchor = link[1], posixpath.normpath(posixpath.join(folder, link[2])), link[3] or ""
        target = path if path in BESIDE_THE_CODE else path.removeprefix("docs/")
        if files.get_file_from_path(target) is None:
            return text
        return f"[{text}]({posixpath.relpath(target, posixpath.dirname(name) or '.')}{anchor})"

    return _LINK.sub(changed, markdown)


def on_page_content(html: str, **rest: Any) -> str:
    """Let long identifiers break after underscores, so that they do not widen a table, and keep options whole."""
    html = _CODE.sub(lambda code: _OPTION.sub(r'<span class="option">\g<0></span>', code[0]), html)
    return _LONG_NAME.sub(lambda name: name[0].replace("_", "_<wbr>"), html)


def reference() -> dict[str, str]:
    """The pages that are made from the code, by their names."""
    os.environ["COLUMNS"] = "82"  # as wide as the site shows it
    parser = make_parser(COMMANDS)
    load_all(parser)
    return {
        "commands": "\n\n".join([_COMMANDS_INTRODUCTION, *map(_help, dict.fromkeys([parser, *subparsers(parser)]))]),
        "python": "\n\n".join([_PYTHON_INTRODUCTION, *map(_module, PUBLIC_MODULES)]),
    }


def _module(module: str) -> str:
    """Return a section with the public names of a module: functions before classes, and the asynchronous ones last."""
    names = sorted(PUBLIC_MODULES[module], key=lambda name: (name.lower().startswith("async"), name[0].isupper()))
    return "\n\n".join([f"## `{module}`", *(_entry(module, name) for name in names)])


def _entry(module: str, name: str) -> str:
    """Return the instruction for mkdocstrings to describe a name. Only public constructors are shown."""
    is_of_lab = module == "pykraft.lab" and name not in _RETURNED_BY_LAB
    is_constructed = is_of_lab or name in ("SimulatedBroker", "FakeZooKeeper", "Fault")
    options = {
        "heading_level": 3,
        "show_root_full_path": "." in name,
        "show_if_no_docstring": not name.startswith("Async") and name not in ("ErrorCode", "ApiKey"),  # Too many.
        "show_attribute_values": False,
        "filters": ["!^_"],
        "merge_init_into_class": is_constructed,
    }
    return f"::: {module}.{name}\n    options: {json.dumps(options)}"


def _help(parser: argparse.ArgumentParser) -> str:
    """Return a section with the help of one command."""
    depth = min(4, 1 + len(parser.prog.split()))
    return f"{'#' * depth} {parser.prog}\n\n```text\n{parser.format_help().rstrip()}\n```"
