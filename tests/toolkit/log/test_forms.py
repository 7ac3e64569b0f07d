"""A log gets the same verdict as a directory, behind a link, in each kind of archive and in a survey."""

import gzip
import json
import random
import shutil
from pathlib import Path

import pytest

from pykraft import open_log
from pykraft.core.log.errors import LogError
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.page import Reading
from tests.support.in_process import run
from tests.support.profile import seeds
from tests.toolkit.log.logs import UNCHECKED, Log, broker, change, config, topic
from tests.toolkit.log.recovery_operator import log_command, output_of

ARCHIVES = "tar", "gztar", "bztar", "xztar", "zstdtar", "zip"


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def node(draw, *, has_snapshot):
    """Write a controller's directory with Kafka's indexes, and return its log. An outage is in the newest segment."""
    Path("all/node").mkdir(parents=True)
    write_meta_properties(Path("all/node"), MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", 9))
    log = Log(Path("all/node", METADATA_DIRECTORY))
    log.add(FeatureLevelRecord("metadata.version", 25), *topic("orders", [1]))
    for number in range(draw.randint(1, 3)):
        log.add(config(2, "orders", "segment.ms", str(5000 + number)))
        log.idle(draw.randrange(3))
        log.roll()
    if has_snapshot:
        log.snapshot()
    log.add(change("orders", 0, leader=-1), broker(1, fenced=1))
    suffixes = draw.choice([(".index", ".timeindex"), (".index",), (".timeindex",)])
    for segment in log.path.glob("*.log"):
        for suffix in suffixes:
            segment.with_suffix(suffix).write_bytes(bytes(24))
    return log.path


def pack(path):
    path.with_name(f"{path.name}.gz").write_bytes(gzip.compress(path.read_bytes()))
    path.unlink()


MISHAPS = {
    "none": lambda path: None,
    "missing": Path.unlink,
    "packed": pack,
    "renamed": lambda path: path.rename(path.with_stem(f"{path.stem} (1)")),
    "nameless": lambda path: path.rename(path.with_name(f"file-{path.name[15:20]}-{path.suffix[1]}.bin")),
    "cut": lambda path: path.write_bytes(path.read_bytes()[:-7]),
}
VICTIMS = {
    "newest": lambda draw, log: [max(log.glob("*.log"))],
    "all segments": lambda draw, log: sorted(log.glob("*.log")),
    "any": lambda draw, log: [draw.choice(sorted(log.iterdir()))],
}


def forms():
    Path("links").mkdir()
    Path("links/node").symlink_to("../all/node")
    output_of("survey", "all/node", "--to=node.survey")
    Path("survey.gz").write_bytes(gzip.compress(Path("node.survey").read_bytes()))
    return [
        "links/node",
        *(shutil.make_archive("packed", kind, "all") for kind in ARCHIVES),
        "node.survey",
        "survey.gz",
    ]


def recovered(*arguments):
    shutil.rmtree("new", ignore_errors=True)
    code, printed, error = log_command("recover", *arguments, *UNCHECKED, "--to=new", "--node-id=9", "--json")
    return code, error if code else json.loads(printed)["last_offset"]


def page_verdict(path):
    page = ClusterPage(Reading("log"))
    try:
        page.read_once(StoredLog.at(Path(path)), lambda done, total: None)
    except LogError:
        return None
    text = repr(page.show({}).nodes)
    return [each for each in ("No problem found", "Cannot tell", "2 problems", "incomplete append") if each in text]


def verdicts(path):
    code, findings, _ = log_command("verify", path, "--json")
    recovery = recovered(path)
    return {
        "verify": (code, len(findings.splitlines())),
        "diagnose": log_command("diagnose", path, "--json")[:2],
        "recover": 2 if recovery[0] else recovery,
        "page": page_verdict(path),
    }


@pytest.mark.integration
@pytest.mark.parametrize("seed", seeds(2, nightly=30))
@pytest.mark.parametrize("victims", VICTIMS)
@pytest.mark.parametrize("mishap", MISHAPS)
def test_every_form_of_a_log_gets_the_verdict_of_its_directory(mishap, victims, seed):
    draw = random.Random(f"{mishap} {victims} {seed}")
    log = node(draw, has_snapshot=seed % 2)
    for path in VICTIMS[victims](draw, log):
        MISHAPS[mishap](path)
    expected = verdicts("all/node")
    if mishap != "cut":  # The outage was never whole on the disk.
        assert expected["diagnose"][0] != 0
    if mishap in ("missing", "packed") and victims != "any":
        assert (expected["verify"][0] != 0, expected["recover"]) == (True, 2)
    for form in forms():
        assert verdicts(form) == expected, form
    for folder in "all", "links":
        assert verdicts(folder) == expected | {"recover": 2}, folder


@pytest.mark.parametrize("victims", ["newest", "all segments"])
def test_a_recovery_goes_on_without_lost_segments_after_the_advice_of_its_refusal(victims):
    log = node(random.Random(1), has_snapshot=True)
    before_outage = open_log(log).image().offset - 2
    for path in VICTIMS[victims](None, log):
        path.unlink()
    output_of("survey", "all/node", "--to=first")
    code, error = recovered("first")
    assert (code, "move each .index and .timeindex file that has no .log" in error) == (2, True)
    for index in log.glob("*index"):
        if not index.with_suffix(".log").exists():
            index.move_into(".")
    output_of("survey", "all/node", "--to=second")
    assert recovered("second") == (0, before_outage)
    assert log_command("verify", "second")[0] == 0


def test_a_node_that_has_only_indexes_left_is_not_passed_over_beside_an_older_copy():
    log = node(random.Random(1), has_snapshot=False)
    shutil.copytree("all/node", "older")
    for path in log.glob("*.log"):
        path.unlink()
    code, _, error = log_command("recover", "older", "all/node", *UNCHECKED, "--to=new", "--node-id=9")
    assert (code, "is missing" in error) == (2, True)


@pytest.mark.parametrize(("form", "node_id"), [("other", 81), ("other.survey", 82)])  # A process warns only once.
def test_a_recovery_names_a_node_whose_input_has_no_metadata_log(form, node_id, caplog):
    node(random.Random(1), has_snapshot=False)
    Path("other").mkdir()
    write_meta_properties(Path("other"), MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", node_id))
    shutil.make_archive(f"other/{METADATA_DIRECTORY}", "gztar", "all/node", METADATA_DIRECTORY)
    output_of("survey", "other", "--to=other.survey")
    assert recovered("all/node", form)[0] == 0
    assert f"no {METADATA_DIRECTORY} of node(s) {node_id} " in caplog.text


def test_a_renamed_log_with_kafkas_empty_files_is_one_input():
    log = node(random.Random(1), has_snapshot=True)
    expected = recovered("all/node")
    shutil.copytree(log, "copy")
    Path("copy", f"{0:020}.index.deleted").touch()
    assert recovered("copy", "--cluster-id=MkU3OEVBNTcwNTJENDM2Qg") == expected


@pytest.mark.parametrize("content", [b"", bytes(4096)], ids=["empty", "zeros"])
def test_a_recovery_does_not_pass_over_a_failed_copy_beside_a_log(content):
    log = node(random.Random(1), has_snapshot=True)
    shutil.copytree(log, f"folder/{METADATA_DIRECTORY}")
    for folder in "all", "folder":
        Path(folder, "12.survey").write_bytes(content)
    for path in "folder", shutil.make_archive("packed", "tar", "all"):
        code, error = recovered(path)
        assert (code, f"{path}/12.survey" in error) == (2, True)


def test_a_text_in_windows_1252_and_one_that_changes_its_encoding_are_refused():
    log = Log(Path("log"))
    log.add(*topic("orders", [1]), config(2, "orders", "cleanup.policy", "José"))
    log.idle(3)
    text = run("log", "dump", "log").output
    Path("windows.txt").write_bytes(text.encode("cp1252"))
    code, _, error = log_command("image", "windows.txt")
    assert (code, "save it as UTF-8" in error) == (2, True)
    Path("cut.txt").write_bytes(f"{text}Regards, José".encode()[:-1])
    assert open_log("cut.txt").image().topic_configs("orders") == {"cleanup.policy": "José"}
    lines = text.splitlines(keepends=True)
    for codecs in ("utf-8", "utf-16"), ("utf-16", "utf-8"):
        Path(codecs[0]).write_bytes("".join(lines[:6]).encode(codecs[0]) + "".join(lines[6:]).encode(codecs[1]))
        code, _, error = log_command("image", codecs[0])
        assert (code, "UTF-16" in error) == (2, True)


def test_bisect_hides_the_secrets_that_its_command_prints():
    log = Log(Path("log"))
    log.add(config(4, "1", "listener.name.a.ssl.key.password", 'gehe"im'))
    log.add(*topic("orders", [1]))
    code, _, error = log_command("bisect", "-v", "log", "--", "sh", "-c", "cat; ! grep -q orders {}")
    assert (code, "ssl.key.password" in error, "gehe" in error) == (0, True, False)
