"""Adds the pages that are not in docs/ to the site: the top-level pages, and the reference generated from the code.

Called by mkdocs, see mkdocs.yml.
"""

from __future__ import annotations

import argparse
import os
import posixpath
import re
from pathlib import Path
from typing import Any, Final

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

import pykraft.testing
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.main import COMMANDS, make_parser

ROOT: Final = Path(__file__).parents[1]
BESIDE_THE_CODE: Final = ("README.md", "CONTRIBUTING.md", "CHANGELOG.md")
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
    names = "\n\n".join(f"::: pykraft.testing.{name}" for name in pykraft.testing.__all__)
    parser = make_parser(COMMANDS)
    load_all(parser)
    return {
        "commands": "# Commands\n\n" + "\n\n".join(map(_help, dict.fromkeys([parser, *subparsers(parser)]))),
        "python": f"# Python\n\nThe public API of `pykraft.testing`.\n\n{names}\n",
    }


def _help(parser: argparse.ArgumentParser) -> str:
    """Return a section with the help of one command."""
    depth = min(4, 1 + len(parser.prog.split()))
    return f"{'#' * depth} {parser.prog}\n\n```text\n{parser.format_help().rstrip()}\n```"
