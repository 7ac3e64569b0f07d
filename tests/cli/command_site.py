"""A site with planted secrets, and a command line for each command that can show its metadata."""

import base64
import re
import shutil
from contextlib import ExitStack, chdir, closing, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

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
from tests.support.raw_request import send_request
from tests.support.waiting import until

SECRET, SALT = "site-secret", b"a planted salt!"
CONFIGS = "listener.name.x.ssl.key.password", "a.plugin.token"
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
MIGRATION = f"cluster --mode zookeeper --brokers 1 --controllers 3 --port 0 --control {FREE} --json"
STEPS = "advance dual-write", "leader wait_s=30", "kill-leader", "controller restart 3000", "broker restart 1"
STEPS += "zookeeper stop", "zookeeper start", "zk-diff wait_s=30", "rollback"
ON_A_MIGRATION = [f"faults {each} --control {{control}}" for each in STEPS]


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


@contextmanager
def running_site(tmp_path_factory):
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
            in_memory_zookeeper(Path("dump.json")) as (server, zookeeper),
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
            yield SimpleNamespace(
                controller=controller, zookeeper=server, words=words, forms=[SECRET, SALT.decode(), *forms]
            )


def write_log_with_a_broker(target):
    with cluster(1) as c:
        c.alter_configs({CONFIGS[0]: SECRET}, broker=1)
        shutil.copytree(c.leader.data_directory, target)


def command_names():
    """Return every command, such as `log dump`."""
    parser = cli.make_parser(cli.COMMANDS)
    load_all(parser)
    return {each.prog.removeprefix("pykraft ") for each in subparsers(parser) if each._subparsers is None}
