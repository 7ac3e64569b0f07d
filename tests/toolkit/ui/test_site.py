"""The UI server's responses to invalid requests and long polls, and its suggested fault rules."""

import re
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from pykraft.faults.requests import request_rule
from pykraft.faults.rule import Rules
from pykraft.journal.file import read_journal
from pykraft.server.http import HttpError, HttpRequest
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.ui.changes import Changes
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.fault_rule import suggested_rule
from pykraft.toolkit.ui.page import Reading
from pykraft.toolkit.ui.site import MORE_WAIT_S_MAX, Site
from tests.toolkit.log.samples import DATA, SEGMENT, recorded


@pytest.fixture
def log(tmp_path: Path) -> Path:
    (tmp_path / SEGMENT).write_bytes(recorded("4.4.0")[0].read_bytes())
    return tmp_path


@pytest.fixture
async def site(log: Path) -> Site:
    """A site that serves the sample log, which is read once and not followed."""
    page = ClusterPage(Reading("log"))
    page.read_once(StoredLog.at(log), lambda done, total: None)
    return Site(page, Changes())


@pytest.mark.parametrize(
    ("method", "path", "query", "expected"),
    [
        ("POST", (), {}, "405 .* use GET"),
        ("GET", ("etc",), {}, "404"),
        ("GET", ("..", "site.py"), {}, "404"),
        ("GET", ("view",), {"at": "yesterday"}, "400 this link does not work"),
        ("GET", ("view",), {"at": str(2**70)}, "400"),
        ("GET", ("view",), {"skip": "-5"}, "400"),
        ("GET", ("view",), {"tab": "<script>"}, "400"),
        ("GET", ("view",), {"else": "1"}, "400"),
    ],
)
async def test_an_invalid_request_gets_an_http_error(
    method: str, path: tuple[str, ...], query: dict[str, str], expected: str, site: Site
) -> None:
    with pytest.raises(HttpError) as refused:
        await site.answer(HttpRequest(method, path, query, None))
    assert re.match(expected, f"{refused.value.status.value} {refused.value}")


async def test_viewing_a_log_whose_segment_was_deleted_gets_an_http_error_with_the_file_name(
    site: Site, log: Path
) -> None:
    (log / SEGMENT).unlink()
    with pytest.raises(HttpError, match=SEGMENT):
        await site.answer(HttpRequest("GET", ("view",), {}, None))


async def test_a_long_poll_without_changes_returns_after_the_maximum_wait(
    site: Site, autojump_clock: trio.testing.MockClock
) -> None:
    response = await site.answer(HttpRequest("GET", ("more",), {"version": "0"}, None))
    assert isinstance(response, dict)
    begun_s = trio.current_time()
    assert await site.answer(HttpRequest("GET", ("more",), {"version": str(response["version"])}, None)) == response
    assert trio.current_time() - begun_s == pytest.approx(MORE_WAIT_S_MAX)


def test_the_fault_rule_that_the_ui_suggests_for_a_request_matches_that_request() -> None:
    path = DATA / "journal/kafka-3.9.1.journal"
    rules = Rules()
    with path.open("rb") as stream:
        for request in read_journal(stream, str(path)):
            text = suggested_rule(request, {}, has_brokers=False).python
            rule = eval(text, {"c": SimpleNamespace(on=partial(request_rule, rules))})
            assert rule.match(request), text
