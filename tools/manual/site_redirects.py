"""Keeps the old addresses of moved pages working on the site. Called by mkdocs, see mkdocs.yml."""

from __future__ import annotations

import posixpath
from pathlib import Path
from typing import Final

from mkdocs.config.defaults import MkDocsConfig

MOVED: Final = {
    "messages.html": "library.html#protocol-messages",
    "system-tests.html": "internals/system-tests.html",
    "reference/launcher.html": "launcher.html#what-your-scripts-see",
    "reference/ui.html": "ui.html#the-timeline",
    "internals/kip-866.html": "internals/test-suites.html#generated-migrations",
    "internals/restored-logs.html": "reference/limits.html#restored-controller-data-during-a-migration",
}
"""Maps the old URL of each moved page to its new URL. An anchor in the visitor's link overrides the one here."""
_PAGE: Final = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<title>This page has moved</title>
<script>location.replace(location.hash ? "{path}" + location.hash : "{address}")</script>
<noscript><meta http-equiv="refresh" content="0; url={address}"></noscript>
<p>This page has <a href="{address}">moved</a>.</p>
</html>
"""


def on_post_build(config: MkDocsConfig) -> None:
    """Write a page at each old address that sends the browser to the new one."""
    for old, new in MOVED.items():
        address = posixpath.relpath(new, posixpath.dirname(old) or ".")
        Path(config.site_dir, old).write_text(_PAGE.format(address=address, path=address.partition("#")[0]), "utf-8")
