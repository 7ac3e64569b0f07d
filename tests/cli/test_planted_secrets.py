"""Plants secrets in a cluster and its files, and looks for them in the output of every command, page and route."""

import base64
import html
import json
import re
import shutil
import signal
from contextlib import ExitStack, chdir, closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace
from urllib.error import HTTPError

import pytest

from pykraft import open_log
from pykraft.cli import main as cli
from pykraft.cli.completion import load_all, subparsers
from pykraft.common.ports import HeldPort
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages import incremental_alter_configs_request as alter
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.testing import cluster
from tests.rehearsal.secured_cluster import config, write_cluster
from tests.support.command import DEADLINE_S, send, started
from tests.support.in_process import in_memory_zookeeper, run
from tests.support.proxies import open_directly
from tests.support.raw_request import send_request
from tests.support.waiting import until

pytestmark = pytest.mark.integration
SECRET, SALT = "site-secret", b"a planted salt!"
CONFIGS = "listener.name.x.ssl.key.password", "a.plugin.token"
PAGES_MAX = 150
FREE = "127.0.0.1:0"
LIVE, ZOOKEEPER = "--bootstrap-controller {listener}", "--zookeeper {zookeeper}"
FILES = "--properties broker-1001.properties broker-1002.properties"
FAULTS = (
    "add on Vote error=NOT_CONTROLLER optional=true",
    "list",
    "wait 1",
    "check",
    "release 1",
    "remove 1",
    "clear",
    "mark",
)
FAULTS += "requests", "events", "brokers", "topics"
WITH_JSON = [
    *(f"log {each} log" for each in ("diagnose", "history", "stats", "dump", "verify", "image")),
    "log schedule tail --from {registered}",
    *(f"log explain log {offset}" for offset in ("{first}", "{last}")),
    f"log dump {LIVE}",
    "log compare log log",
    "log diff log@{before} log",
    "log bisect log -- grep -qv a.plugin.token",
    "log bisect log -- grep -qv storedKey",
    "log export log --parquet tables",
    f"log fetch {LIVE} --to fetched{{new}}",
    "log edit log edited{new}",
    "log survey stopped --to survey{new}",
    "log recover stopped --to recovered{new} --endpoint 127.0.0.1:{port}",
    "journal show journal",
    "journal stats journal",
    "journal diff journal other",
    "journal replay journal --api Fetch --to {listener}",
    f"zk dump {ZOOKEEPER}",
    f"zk diff {ZOOKEEPER} --data log --timeout 0",
    f"migration preflight {ZOOKEEPER} {FILES}",
    f"migration status {ZOOKEEPER} {LIVE}",
    f"migration wait --until dual-write --timeout 0 {ZOOKEEPER} {LIVE}",
    f"migration finalize {LIVE}",
    f"migration plan plan{{new}}/plan.toml {ZOOKEEPER} --voters 9000@127.0.0.1:{{voter_port}} {FILES}",
    "migration run PLAN.toml --dry-run --timeout 1",
    "migration rollback PLAN.toml --dry-run --timeout 1",
    f"outgrow {LIVE} --leaving 1",
]
LINES = [
    *WITH_JSON,
    *(re.sub("( -- |$)", r" --json\1", line, count=1) for line in WITH_JSON),
    *(f"faults {each} --control {{control}}" for each in FAULTS),
    "log view log --export log.html",
    "journal view journal --export journal.html",
    "migration rehearse PLAN.toml --dump dump.json --until dual-write",
    "chaos --from-log tail --duration 2 --start-timeout 1 --html chaos.html -- true",
]
SERVERS = [
    f"log view log --no-browser --listen {FREE}",
    f"journal view journal --no-browser --listen {FREE}",
    f"log serve log --serve-secrets --listen {FREE} --control {FREE} --ui {FREE}",
    f"cluster --from-log tail --port 0 --control {FREE} --ui {FREE} --json",
    "log follow log --from 0",
    "journal follow journal --json --from 2000-01-01T00:00:00Z",
]
WITHOUT_METADATA = (
    *("lab", "scenario", "simulate"),  # They report on clusters that they make up.
    "conformance",  # tests/conformance/test_unfinished_controllers.py searches its reports.
    "protocol",  # It converts its argument.
    "migration agent",  # It prints steps of `migration run`.
    *(f"faults {each}" for each in ("inject", "injected", "end", "fence", "unfence", "migration", "reset", "restart")),
)


@contextmanager
def two_held_ports():
    """Reserve a port and the one before it, for the nodes of the plan. Nothing listens there."""
    with ExitStack() as stack:
        while True:
            port = stack.enter_context(closing(HeldPort("127.0.0.1", 0))).port
            with suppress(OSError):
                stack.enter_context(closing(HeldPort("127.0.0.1", port - 1)))
                break
        yield port


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """A controller with secrets in its file, log and requests; copies of its log and journal; and a plan's files."""
    with chdir(tmp_path_factory.mktemp("site")), two_held_ports() as port, closing(HeldPort("127.0.0.1", 0)) as voter:
        key = base64.b64encode(SALT).decode()
        credential = config({"SCRAM-SHA-256": f"salt={key},stored_key={key},server_key={key},iterations=4096"})
        below_a_chroot = {"/other/config/users/ann": credential, "/other/config/brokers/1": [SECRET]}
        write_cluster(Path.cwd(), port, {"/config/users/ann": credential, **below_a_chroot})
        # Loading would count up to the high versions and sequence numbers of this dump.
        Path("dump.json").write_text(re.sub("[12]0{9}", "0", Path("dump.json").read_text()))
        shutil.copy(Path(__file__).parents[1] / "data/stored/journal/1/controller.journal", "other")
        served = "--listen", FREE, "--control", FREE, "--ui", FREE, "--journal", "live"
        with (
            started("controller", "--data", "data", *served, "--override", f"ssl.key.password={SECRET}") as controller,
            in_memory_zookeeper(Path("dump.json")) as (_, zookeeper),
        ):
            ready = controller.ready
            assert send(ready, "GET", "/events?event=leader&wait_s=60")[0] == 200
            before = open_log("data").image().offset
            configs = [alter.AlterableConfig(name, 0, SECRET) for name in CONFIGS]
            resource = alter.AlterConfigsResource(4, "", configs[1:]), alter.AlterConfigsResource(4, "1", configs)
            send_request(ready["listener"], alter.IncrementalAlterConfigsRequestData([*resource]), 1)
            upsertion = scram.ScramCredentialUpsertion("ann", 1, 4096, SALT, SALT * 2)
            send_request(ready["listener"], scram.AlterUserScramCredentialsRequestData(upsertions=[upsertion]), 0)
            assert cli.main(["log", "fetch", "--bootstrap-controller", ready["listener"], "--to", "log"]) == 0
            send_request(ready["listener"], DescribeQuorumRequestData(), 0)
            until(
                lambda: "DescribeQuorum" in run("journal", "show", "live").output, "the journal", deadline_s=DEADLINE_S
            )
            shutil.copy("live", "journal")
            shutil.copytree("data", "stopped")
            log = open_log("log")
            first = next(each.offset for each in log if getattr(each.message, "value", None) == SECRET)
            last = next(each for each in log if hasattr(each.message, "stored_key"))
            write_log_with_a_broker("tail")
            secrets = SECRET.encode(), SALT, last.message.stored_key, last.message.server_key
            forms = [form for each in secrets for form in (each.hex(), base64.b64encode(each).decode()[:12])]
            words = ready | {
                "zookeeper": zookeeper,
                "port": port,
                "voter_port": voter.port,
                "registered": open_log("tail").image().brokers[1].epoch,
                "before": before,
                "first": first,
                "last": last.offset,
            }
            yield SimpleNamespace(controller=controller, words=words, forms=[SECRET, SALT.decode(), *forms])


def write_log_with_a_broker(target):
    with cluster(1) as c:
        c.alter_configs({CONFIGS[0]: SECRET}, broker=1)
        shutil.copytree(c.leader.data_directory, target)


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
    parser = cli.make_parser(cli.COMMANDS)
    load_all(parser)
    commands = {each.prog.removeprefix("pykraft ") for each in subparsers(parser) if each._subparsers is None}
    searched = {
        name
        for name in commands
        for line in (*LINES, *SERVERS, "controller ", "record ")
        if line.startswith(f"{name} ")
    }
    assert {name for name in commands - searched if not name.startswith(WITHOUT_METADATA)} == set()
