"""No input file makes a command print a traceback or use unbounded memory or time.

For each kind of input, one command gets every bad file, and the other commands get only a huge file. With
PYKRAFT_PROFILE=nightly, every command gets every bad file.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

import pytest

from pykraft.cli import main
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.log.common import log_path
from tests.cli.bad_files import ACCEPTED, BAD_FILES, TOO_LARGE
from tests.support.profile import NIGHTLY

ROOT = Path(__file__).parents[2]
STORED = ROOT / "tests/data/stored"
LOG = STORED / "data-directory/1/data"
ADDRESS = "127.0.0.1:1"
FEW = ("huge",)
PLAN = (STORED / "migration-plan/1/plan.toml").read_text()
FILES = {
    "plan.toml": PLAN,
    "journal": (STORED / "journal/1/controller.journal").read_text(),
    "image.json": '{"topics": []}',
}
DATA = {
    f"BAD/{path.relative_to(LOG)}": path.read_bytes().decode("latin-1") for path in LOG.rglob("*") if path.is_file()
}


class Reader(NamedTuple):
    """A pykraft command line that is tested with bad input files.

    The bad file is put at the path `place`, where the command expects a file of type `kind`. `files` maps the names of
    its other input files to their text.
    """

    kind: str
    line: str
    place: str = "BAD"
    files: dict[str, str] = FILES


def each(kind: str, ending: str, *commands: str) -> list[Reader]:
    return [Reader(kind, f"{command} {ending}") for command in commands]


def named_in(kind: str, line: str, settings: str) -> Reader:
    """Return a `Reader` for a command that gets the bad file's path from a setting in its properties file."""
    return Reader(kind, f"{line} settings", files={"settings": settings.replace(" ", "\n")})


QUORUM, ZOOKEEPER = f"--bootstrap-controller {ADDRESS}", f"--zookeeper {ADDRESS}"
STATUS, RECORD = f"migration status {QUORUM}", f"record --listen {ADDRESS} --to {ADDRESS}"
WAIT, FINALIZE = f"migration wait --until dual-write {QUORUM}", f"migration finalize {QUORUM}"
ENDPOINT = f"conformance endpoint --bootstrap-server {ADDRESS}"
CONFORMANCE, DIFF = f"conformance controller {QUORUM}", f"zk diff {ZOOKEEPER} {QUORUM}"
FAULTS = ("add on Fetch", "list", "remove 1", "release 1", "clear", "requests", "events", "brokers", "topics")
FAULTS += ("fence 1", "unfence 1", "migration go", "restart", "wait 1", "check", "mark", "reset")
FAULTS += ("inject move_leader", "injected", "end", "advance quorum", "rollback", "zk-diff", "zookeeper stop")
FAULTS += ("broker kill 1", "controller kill 1", "leader", "kill-leader")
TLS = "listeners=CONTROLLER://:0 controller.listener.names=CONTROLLER listener.security.protocol.map=CONTROLLER:SSL"
CLUSTER = "cluster --port 0"
SERVE = f"log serve {LOG} --isolate"
CLIENT = f"{STATUS} --command-config"
LIVE = ("history", "diagnose", "stats", "dump", "image", "verify", "view", "follow", "fetch --to copy")
LIVE += ("schedule --from 0", "export --parquet tables", "compare data")
READERS = [
    *each("properties", "BAD", "controller"),
    *each("preflight", "--properties BAD", "migration preflight", DIFF),
    Reader("preflight", f"migration plan new.toml --voters 9@c {ZOOKEEPER} --properties BAD"),
    *each(
        "client", "--command-config BAD", ENDPOINT, STATUS, WAIT, FINALIZE, CONFORMANCE, RECORD, DIFF,
        *(f"log {line} {QUORUM}" for line in LIVE), f"{CLUSTER} {QUORUM}",
        f"outgrow {QUORUM} --leaving 1", f"journal replay journal --to {ADDRESS}",
        f"conformance replay {STORED}/conformance-report/1/report.json --case C-MUP-01 --to {ADDRESS}",
    ),
    *each(
        "client", f"{ZOOKEEPER} --zk-tls-config-file BAD", "zk dump", f"zk diff {QUORUM}", "migration preflight",
        STATUS, WAIT, FINALIZE, "migration plan new.toml --voters 9@c",
    ),
    *each("fault plan", "--faults BAD", "controller", RECORD, "lab up --data lab", CLUSTER, SERVE),
    Reader("fault plan", f"migration rehearse plan.toml --dump {STORED}/zookeeper-dump/1/zk-raw.json --faults BAD"),
    *each(
        "token", f"--control {ADDRESS} --control-token BAD", *(f"faults {words}" for words in FAULTS), "controller"
    ),
    *each("token", "--control 127.0.0.1:0 --control-token BAD", CLUSTER, SERVE),
    *each("plan", "BAD", "migration run", "migration rollback", "migration rehearse", "migration agent --node-id 1"),
    *(
        Reader(kind, f"chaos {option} BAD -- true")
        for kind, option in (
            ("fault plan", "--schedule"), ("fault plan", "--faults"), ("journal to append to", "--journal"),
            ("token", "--control 127.0.0.1:0 --control-token"), ("client", f"{QUORUM} --command-config"),
        )
    ),
    Reader("dump", "migration rehearse plan.toml --dump BAD"),
    *each("report", "BAD", "conformance matrix", "conformance replay --case C-MUP-01"),
    *each("known failures", "--known-failures BAD", CONFORMANCE, ENDPOINT, "conformance broker {properties}"),
    *each(
        "journal", "BAD", "journal show", "journal follow", "journal stats", "journal view --export page.html",
        f"journal replay --to {ADDRESS}", "journal diff journal",
    ),
    Reader("journal", "journal diff BAD journal"),
    *each("journal to append to", "--journal BAD", RECORD, "controller", CLUSTER, SERVE),
    Reader("image", "log diff BAD.json image.json", "BAD.json"),
    Reader("image", "log diff image.json BAD.json", "BAD.json"),
    *(
        Reader("log", f"log {line}".replace("LOG", "BAD.log"), "BAD.log")
        for line in (
            "image LOG", "dump LOG", "verify LOG", "explain LOG 0", "bisect LOG true", "edit LOG copy",
            "view LOG --export page.html", "serve LOG", "export LOG --parquet tables",
            "history LOG", "diagnose LOG", "stats LOG", "compare LOG LOG", "follow LOG",
            "recover LOG --to copy", "schedule LOG --from 0",
        )
    ),
    Reader("lab", "lab down --data BAD", "BAD/lab.json"),
    *(Reader("lab", f"lab {each} broker-0 --data BAD", "BAD/lab.json") for each in ("stop", "kill", "restart")),
    Reader("meta.properties", "controller --data BAD", "BAD/meta.properties", DATA),
    Reader("meta.properties", "log survey BAD --to survey", "BAD/meta.properties", DATA),
    Reader("properties", f"log survey {LOG} --to survey --config BAD"),
    Reader("survey", "log recover BAD --to copy", "BAD/pykraft-survey.json", DATA),
    *(
        Reader("state", "controller --data BAD", f"BAD/__cluster_metadata-0/{name}", DATA)
        for name in ("leader-epoch-checkpoint", "partition.metadata")
    ),
    Reader("quorum-state", "log edit BAD copy", "BAD/__cluster_metadata-0/quorum-state", DATA),
    Reader("log", "migration finalize --data BAD", f"BAD/__cluster_metadata-0/{0:020}.log"),
    *(
        named_in(f"{store} store", "controller", f"{TLS} ssl.keystore.type={store} ssl.keystore.location=BAD{more}")
        for store, more in (("JKS", " ssl.keystore.password=p"), ("PKCS12", " ssl.keystore.password=p"), ("PEM", ""))
    ),
    *(
        named_in("CAs", CLIENT, f"security.protocol=SSL ssl.truststore.type={store} ssl.truststore.location=BAD")
        for store in ("JKS", "PKCS12", "PEM")
    ),
    named_in("JAAS", f"zk dump {ZOOKEEPER} --zk-tls-config-file", "java.security.auth.login.config=BAD"),
    named_in(
        "provider", CLIENT,
        "config.providers=f config.providers.f.class=org.apache.kafka.common.config.provider.FileConfigProvider"
        " security.protocol=${f:BAD:key}",
    ),
    Reader("client", "migration run own.toml", files={"own.toml": f'zk_tls_config_file = "BAD"\n{PLAN}'}),
    Reader("client", "migration agent plan.toml --node-id 0", "nodes/broker-0.properties"),
]  # fmt: skip

WRITTEN = {"--report", "--junit", "--junit-xml", "--html", "--export", "--svg", "--parquet"}
WRITTEN_BY = {
    "log edit target",
    "log edit --pseudonyms",
    "lab launcher file",
    "log fetch --to",
    "log recover --to",
    "log survey --to",
    "migration plan plan",
    "migration plan --log-dir",
    "lab up --data",
    "lab migrate --data",
    "conformance broker --data",
}
TAKES_ANY_BYTES = {"chaos --input-file"}
READ_AFTER_CONNECTING = {"zk diff --data"}
"""Options not tested with bad files, because the command reads the file only after connecting to ZooKeeper.

The tests of `migration finalize --data` cover the same code.
"""


def test_the_bad_file_tests_cover_every_argument_that_names_an_input_file():
    parser = main.make_parser(main.COMMANDS)
    load_all(parser)
    parsers = {command.prog.removeprefix("pykraft "): command for command in reversed([*subparsers(parser)])}
    arguments = {
        f"{name} {(action.option_strings or [action.dest])[-1]}": action
        for name, command in parsers.items()
        for action in command._actions
        if (action.type in (Path, log_path) or str(action.metavar).startswith(("FILE", "DIR")))
        and WRITTEN.isdisjoint(action.option_strings)
    }
    covered = set()
    for reader in READERS:
        options = vars(parser.parse_args(reader.line.split()))
        for name, action in arguments.items():
            is_command = reader.line.startswith(f"{name.rpartition(' ')[0]} ")
            if is_command and "BAD" in str(options.get(action.dest)):
                covered.add(name)
    assert arguments.keys() - covered == WRITTEN_BY | TAKES_ANY_BYTES | READ_AFTER_CONNECTING


def problem(run, code, stdout, stderr):
    """Describe how a command mishandled its bad input file, for example by crashing, or return None."""
    if "Traceback" in stderr or code not in (0, 1, 2, ACCEPTED):
        return "crashed, or exceeded a cap"
    if "\x1b" in stdout + stderr:
        return "printed a control character"
    if "memory" in stderr:
        return "reached the cap on memory"
    # A log has no limit on its size, and a command that finds a corrupt one can exit with 1.
    is_sink = (run["kind"], run["bad"]) == ("journal to append to", "endless")  # It works as /dev/null does.
    if run["bad"] in TOO_LARGE and run["kind"] != "log" and not is_sink:
        lines = [line for line in stderr.splitlines() if " INFO " not in line]
        if code != 2 or len(lines) != 1 or run["place"] not in lines[0]:
            return "did not end with exit code 2 and one line that names the file"
    return None


@pytest.mark.integration
def test_no_command_crashes_or_hangs_on_a_malformed_or_huge_input_file(tmp_path):
    first = {reader.kind: reader for reader in reversed(READERS)}
    runs = [
        {**reader._asdict(), "words": reader.line.split(), "bad": bad}
        for reader in READERS
        for bad in (BAD_FILES if NIGHTLY or first[reader.kind] is reader else FEW)
    ]
    done = subprocess.run(
        [sys.executable, "-m", "tests.cli.bad_files", tmp_path],
        input=json.dumps(runs),
        capture_output=True,
        text=True,
        cwd=ROOT,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    problems = [
        f"{run['line']} with {run['place']} {run['bad']}: {found} ({outcome['code']}): {outcome['stderr'][-300:]}"
        for run, outcome in zip(runs, json.loads(done.stdout), strict=True)
        if (found := problem(run, **outcome))
    ]
    assert not problems, "\n".join(problems)
