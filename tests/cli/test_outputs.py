"""No output option replaces a file that its command reads."""

import os
import shutil
from pathlib import Path

import pytest

from pykraft.cli import main as cli
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.shared.outputs import REPLACING
from pykraft.common.ports import HeldPort

STORED = Path(__file__).parents[1] / "data/stored"
SEGMENT = "data/__cluster_metadata-0/00000000000000000000.log"
CHAOS, ENDPOINT = "chaos --duration 0", "conformance endpoint --timeout 0.1 --bootstrap-server ADDRESS"


@pytest.fixture(autouse=True)
def inputs(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(STORED / "data-directory/1/data", "data")
    shutil.copy(STORED / "journal/1/controller.journal", "journal")
    shutil.make_archive("log", "gztar", "data")
    Path("client").write_text("ssl.truststore.location=store\n")
    for name in ("store", "known", "rules", "app.sh", "data/notes", "index.html"):
        Path(name).write_text("# mine\n")
    os.symlink("log.tar.gz", "soft")
    os.link("data/notes", "hard")


def contents():
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


@pytest.mark.parametrize(
    "line",
    [
        "log view log.tar.gz --export log.tar.gz",
        "log view log.tar.gz --export soft",
        "log view soft --export data/../log.tar.gz",
        f"log view {SEGMENT} --export {SEGMENT}",
        f"log view data --export {SEGMENT}",
        "log view data --export data/notes",
        "log view data --export hard",
        "log view data/__cluster_metadata-0 --export data/meta.properties",
        "log view --bootstrap-controller ADDRESS --command-config client --export client",
        "log view --bootstrap-controller ADDRESS --command-config client --export store",
        "journal view journal --export journal",
        f"{CHAOS} --from-log log.tar.gz --html log.tar.gz -- true",
        f"{CHAOS} --schedule rules --junit-xml rules -- true",
        f"{CHAOS} --faults rules --html rules -- true",
        f"{CHAOS} --journal new --html new -- true",
        f"{CHAOS} --junit-xml new --html new -- true",
        f"{CHAOS} --html app.sh -- sh app.sh",
        f"{ENDPOINT} --known-failures known --report known",
        f"{ENDPOINT} --command-config client --junit-xml client",
        "conformance matrix index.html --html .",
    ],
)
def test_an_output_that_is_an_input_is_refused(line, capsys):
    before, held = contents(), HeldPort("127.0.0.1", 0)
    code = cli.main(line.replace("ADDRESS", f"127.0.0.1:{held.port}").split())
    held.close()
    assert (code, contents() == before) == (2, True)
    assert "would replace" in capsys.readouterr().err


@pytest.mark.parametrize("page", ["page.html", "data/page.html", "index.html"])
def test_an_earlier_page_is_replaced_even_among_the_inputs(page):
    assert cli.main(["journal", "view", "journal", "--export", page]) == 0
    earlier = Path(page).read_bytes()
    assert cli.main(["log", "view", "data", "--export", page]) == 0
    assert Path(page).read_bytes() != earlier


def test_every_option_that_writes_a_path_is_checked_or_refuses_by_itself():
    parser = cli.make_parser(cli.COMMANDS)
    load_all(parser)
    writing = {
        action.option_strings[-1]
        for command in subparsers(parser)
        for action in command._actions
        if action.type is Path and action.option_strings and action.help.startswith(("write", "save", "also write"))
    }
    assert REPLACING <= writing <= {*REPLACING, "--journal", "--pseudonyms", "--to"}
