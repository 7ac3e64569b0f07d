"""Plants secrets in a cluster and its files, and looks for them in the output of every command, page and route."""

import base64
import html
import json
import re
import signal
from pathlib import Path
from urllib.error import HTTPError

import pytest

from pykraft.cli import main as cli
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages import incremental_alter_configs_request as alter
from tests.cli.command_site import (
    CONFIGS,
    FREE,
    LINES,
    MIGRATION,
    ON_A_MIGRATION,
    SALT,
    SECRET,
    SERVERS,
    ZOOKEEPER,
    command_names,
    running_site,
)
from tests.cli.test_cluster_zookeeper_mode import zookeeper_of
from tests.support.command import DEADLINE_S, send, started
from tests.support.in_process import run
from tests.support.proxies import open_directly
from tests.support.raw_request import send_request

pytestmark = pytest.mark.integration
PAGES_MAX = 150
WITHOUT_METADATA = (
    *("lab", "scenario", "simulate"),  # They report on clusters that they make up.
    "conformance",  # tests/conformance/test_unfinished_controllers.py searches its reports.
    "protocol",  # It converts its argument.
    "migration agent",  # It prints steps of `migration run`.
    *(f"faults {each}" for each in ("inject", "injected", "end", "fence", "unfence", "migration", "reset", "restart")),
)


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running_site(tmp_path_factory) as found:
        yield found


def leaks(site, text):
    return [text[max(0, text.find(form) - 200) :][:300] for form in site.forms if form in html.unescape(text)]


def fetched(url):
    try:
        with open_directly(url, timeout=DEADLINE_S) as response:
            return response.read().decode()
    except HTTPError as error:
        with error:
            return error.read().decode()


def served(ready):
    """Return the text of each GET route, and of the pages that links lead to."""
    texts = []
    if "control" in ready:
        paths = send(ready, "GET", "/openapi.json")[1]["paths"]
        texts += [fetched(f"http://{ready['control']}{path}") for path in paths if "get" in paths[path]]
    if "ui" in ready:
        while json.loads(fetched(f"{ready['ui']}view")).get("is_opening"):
            fetched(f"{ready['ui']}more")
        links = ["", "?tab=configs", "?tab=users", "?since=0", *(f"?at={at}" for at in range(12))]
        for link in (each for each, _ in zip(links, range(PAGES_MAX), strict=False)):
            texts.append(fetched(ready["ui"] + link))
            links += sorted({*map(html.unescape, re.findall(r'href="(\?[^"]*)"', texts[-1]))}.difference(links))
    return texts


def test_no_command_prints_a_secret(site, capfd, caplog):
    caplog.set_level("INFO", "pykraft")
    texts = {}
    for number, line in enumerate(LINES):
        Path(f"plan{number}").mkdir()
        code = cli.main(line.format(new=number, **site.words).split())
        texts[line] = "".join(capfd.readouterr()) + caplog.text
        caplog.clear()
        assert code != 2 or line.startswith("chaos"), (line, texts[line])  # Its application is no client.
    texts |= {path.name: path.read_text() for path in Path().glob("*.html")}
    assert {line: found for line, text in texts.items() if (found := leaks(site, text))} == {}
    assert all("[hidden]" in texts[line] for line in ("log dump log", "log image log", f"zk dump {ZOOKEEPER}"))


@pytest.mark.parametrize("line", ["log dump log --release 3.9", f"zk dump --raw {ZOOKEEPER}"])
def test_an_exact_copy_has_the_secrets(line, site, capfd):
    assert cli.main(line.format(**site.words).split()) == 0
    assert leaks(site, capfd.readouterr().out)


def test_the_controller_shows_no_secret(site):
    texts = served(site.controller.ready)
    assert any(CONFIGS[0] in text for text in texts)
    assert leaks(site, "".join([*texts, site.controller.stderr])) == []


@pytest.mark.parametrize("line", SERVERS)
def test_no_server_shows_a_secret(line, site):
    with started(*line.split(), exit_code=-signal.SIGTERM if line.startswith("journal follow") else 0) as server:
        if "follow" in line:
            texts = [server.line()]
            while not re.search(r"\bann\b", texts[-1]):  # the user of the last secret
                texts.append(server.line())
        else:
            texts = [json.dumps(server.ready), *served(server.ready)]
            assert "token" in fetched(re.sub("[^/]+/$", "", server.ready["ui"]))
    assert line.startswith("cluster") or any(CONFIGS[0] in text for text in texts)
    assert leaks(site, "".join([*texts, server.rest, server.stderr])) == []


def test_the_steps_of_a_migration_show_no_secret(site):
    def znode(iterations):
        key = base64.b64encode(SALT).decode()
        credential = f"salt={key},stored_key={key},server_key={key},iterations={iterations}"
        return json.dumps({"version": 1, "config": {"SCRAM-SHA-256": credential}}).encode()

    def outputs(*lines):
        return [run(*line.format(**server.ready).split(), *form).output for line in lines for form in ([], ["--json"])]

    with started(*MIGRATION.split()) as server:
        with zookeeper_of(server.ready) as zookeeper:
            zookeeper.create("/config/users/ann", znode(4096))
            texts = outputs(ON_A_MIGRATION[0])
            zookeeper.set("/config/users/ann", znode(8192))
            texts += outputs("faults zk-diff wait_s=0 --control {control}")
            assert re.search(r"\bann\b", texts[-1])
            texts += served(server.ready)
            zookeeper.set("/config/users/ann", znode(4096))
        texts += [run(*line.format(**server.ready).split()).output for line in ON_A_MIGRATION[1:]]
    assert leaks(site, "".join([*texts, server.rest, server.stderr])) == []


@pytest.mark.parametrize("options", [[], ["--json"], ["--journal", "recorded"]])
def test_record_shows_no_secret(options, site):
    with started("record", "--listen", FREE, "--to", site.words["listener"], *options) as proxy:
        address = re.search(r"127.0.0.1:\d+", proxy.line())[0]
        configs = [alter.AlterableConfig(CONFIGS[1], 0, SECRET)]
        send_request(address, alter.IncrementalAlterConfigsRequestData([alter.AlterConfigsResource(4, "", configs)]), 1)
        upsertion = scram.ScramCredentialUpsertion("bob", 1, 4096, SALT, SALT * 2)
        send_request(address, scram.AlterUserScramCredentialsRequestData(upsertions=[upsertion]), 0)
        assert run("log", "fetch", "--bootstrap-controller", address, "--to", f"through{len(options)}").code == 0
    text = proxy.rest + (Path("recorded").read_text("latin-1") if "--journal" in options else "")
    shown = text + (run("journal", "show", "recorded").output if "--journal" in options else "")
    assert all(api in shown for api in ("IncrementalAlterConfigs", "AlterUserScramCredentials", "Fetch"))
    assert leaks(site, shown + proxy.stderr) == []


def test_every_command_is_searched_or_has_no_metadata():
    commands = command_names()
    searched = {
        name
        for name in commands
        for line in (*LINES, *SERVERS, *ON_A_MIGRATION, "controller ", "record ")
        if line.startswith(f"{name} ")
    }
    assert {name for name in commands - searched if not name.startswith(WITHOUT_METADATA)} == set()
