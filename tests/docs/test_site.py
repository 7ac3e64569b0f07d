"""The documentation site builds without warnings, loads no external resources, and is readable in light and
dark mode.
"""

import os
import re
import subprocess
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import sync_playwright

import pykraft.testing
from pykraft.testing.pytest_plugin import MARKS
from tests.docs.checkout import ROOT
from tools.generators.diagrams import MACHINES
from tools.manual.screenshots import browser_path, launched

pytestmark = pytest.mark.integration

_LOADED = re.compile(
    r"""<(?:script|img|iframe|source)[^>]*\ssrc="([^"]+)|<link[^>]*rel="?(?:stylesheet|preconnect|icon)"?[^>]*>"""
)
_ELSEWHERE = re.compile(r"(?:https?:)?//")
_CUT_OFF = """[...document.querySelectorAll("article table, article pre > code")]
    .filter(each => each.scrollWidth > each.closest("article").clientWidth + 1)
    .map(each => each.textContent.slice(0, 80))"""
_DIAGRAM_TEXT_COLOURS = """[...document.querySelectorAll(".diagram svg")]
    .filter(each => each.checkVisibility()).map(each => getComputedStyle(each).fill)"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(directory)]
    environment = {**os.environ, "PYTHONPATH": str(ROOT), "NO_MKDOCS_2_WARNING": "1"}
    done = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return directory


def test_the_site_is_complete_and_loads_nothing_from_elsewhere(site):
    pages = {str(path.relative_to(site)): path.read_text("utf-8") for path in site.rglob("*.html")}
    for name, text in pages.items():
        loaded = [found[1] or found[0] for found in _LOADED.finditer(text)]
        assert loaded, name
        assert [each for each in loaded if _ELSEWHERE.search(each)] == [], name
    assert "--anonymise" in pages["reference/commands.html"]
    assert "broker_session_timeout_ms=1000" in pages["reference/python/controller.html"]
    reference = "".join(text for name, text in pages.items() if name.startswith("reference/python/"))
    exported = [name if name in pykraft.__all__ else f"testing.{name}" for name in pykraft.testing.__all__]
    for name in "open_log", "testing.Record.value", "lab.cluster.Lab.zk_broker", "journal.file.read_journal", *exported:
        assert reference.count(f'id="pykraft.{name}"') == 1, name
    assert 'id="pykraft.testing.Handle.create_topic"' in pages["reference/python/handle.html"]
    assert 'id="pykraft.testing.Quorum.create_topic"' not in pages["reference/python/quorum.html"]
    cluster = re.sub(r"<[^>]*>", "", reference.partition('id="pykraft.testing.cluster"')[2].partition("</pre>")[0])
    assert "127.0.0.1" in cluster
    assert "STORED_BYTES_MAX" not in cluster
    assert "ContextManager[Cluster]" in cluster
    for mark in MARKS:
        assert f"@pytest.mark.{mark}(" in pages["reference/python/fixtures.html"], mark
    assert "broker_refused" in pages["reference/events.html"]
    assert len(re.findall(r'<div class="diagram default"><svg', pages["internals/states.html"])) == len(MACHINES)
    assert "orders" in (site / "search/search_index.json").read_text("utf-8")


@pytest.mark.skipif(browser_path() is None, reason="there is no Chromium: tools/setup installs it")
def test_tables_are_not_cut_off_and_diagram_colours_adapt_to_light_and_dark_mode(site):
    with sync_playwright() as playwright, launched(playwright) as browser:
        page = browser.new_page(viewport={"width": 1440, "height": 900})
        names = "index", "conformance/index", "conformance/rules/index", "conformance/rules/broker-zookeeper"
        for name in (*names, "reference/supported", "reference/performance", "troubleshooting", "launcher"):
            page.goto((site / f"{name}.html").as_uri())
            assert page.evaluate(_CUT_OFF) == [], name
        for scheme, colour in {"light": "rgb(51, 51, 51)", "dark": "rgb(204, 204, 204)"}.items():
            page = browser.new_page(color_scheme=scheme)
            page.goto((site / "internals/states.html").as_uri())
            assert page.evaluate(_DIAGRAM_TEXT_COLOURS) == [colour] * len(MACHINES)


@pytest.fixture
def site_url(site):
    with ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=site)) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.mark.skipif(browser_path() is None, reason="there is no Chromium: tools/setup installs it")
def test_site_search_ranks_guides_above_conformance_pages(site_url):
    with sync_playwright() as playwright, launched(playwright) as browser:

        def pages_found(words):
            page = browser.new_page(viewport={"width": 1440, "height": 900})
            page.goto(f"{site_url}index.html?q={words}")
            links = page.locator(".md-search-result__item > a:first-child")
            links.first.wait_for(state="attached", timeout=120_000)
            return [link.get_attribute("href").removeprefix(site_url).partition("?")[0] for link in links.all()]

        first = pages_found("kill broker")[:5]
        assert not [name for name in first if name.startswith("conformance/")], first
        assert pages_found("FastAPI xdist")[0] == "test-process.html"
