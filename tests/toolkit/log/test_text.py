"""A text dump gives the same results as the binary log, and an excerpt never contradicts the whole log."""

import json
import logging
import random
import re
import textwrap

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.log.errors import LogError
from pykraft.protocol.api import releases
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.dumps.json_dump import JsonDump
from pykraft.toolkit.log.files.text import convert
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.timeline.lookup import files_at
from pykraft.toolkit.log.timeline.points import Window
from tests.toolkit.log.samples import DATA, RELEASES, dump_text, kafka_logs, recorded, recorded_text

INCIDENT = DATA / "incident/follower"


def text_of(path, release="4.4.0", **options):
    return "".join(dump_text(each, release, **options) for each in files_at(path))


def json_of(path):
    return "".join(line for each in files_at(path) for line in JsonDump(each, "4.4.0").lines())


@pytest.fixture
def read(tmp_path):
    def save_and_open(text, encoding="utf-8"):
        path = tmp_path / f"{len([*tmp_path.iterdir()])}.txt"
        path.write_bytes(text.encode(encoding))
        return open_log(path)

    return save_and_open


def answers(log, *, elections=True):
    history = [*log.history()]
    if not elections:
        history = [each.offset if each.kind == "controller-election" else each for each in history]
    return history, image_to_json(log.image())


@pytest.mark.parametrize("release", RELEASES)
def test_each_releases_dump_text_parses_to_the_same_metadata_as_the_binary_log(release, read, caplog):
    segment, snapshot = recorded(release)
    text, names_leader = recorded_text(release), release >= "4.1"
    assert answers(read(text), elections=names_leader) == answers(open_log(segment.parent), elections=names_leader)
    alone = read(text[text.index(f"Dumping {snapshot.name}") :])
    assert image_to_json(alone.image()) == image_to_json(open_log(snapshot).image())
    assert not caplog.records


@pytest.mark.integration
@pytest.mark.parametrize("path", kafka_logs(), ids=lambda path: "/".join(path.parts[-2:]))
def test_text_and_json_dumps_parse_to_the_same_metadata_as_the_binary_log(path, read, caplog):
    binary = open_log(path)
    for text in (text_of(path), json_of(path)):
        assert answers(read(text)) == answers(binary)
    assert not caplog.records


@pytest.mark.integration
def test_the_dump_format_of_every_release_can_be_read(read):
    segment, _ = recorded("3.4.1")
    expected = answers(open_log(segment), elections=False)
    for release in releases():
        assert answers(read(dump_text(segment, release)), elections=False) == expected


def lines_of(segment):
    """Return a segment's text dump with U+2028 escaped, because `str.splitlines` treats it as a line break."""
    return dump_text(segment, "4.1").replace("\u2028", "\\u2028")


def wrapped(text):
    return "\n".join("> " + line[at : at + 200] for line in text.splitlines() for at in range(0, len(line), 200))


PASTED = {
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "CR": lambda text: text.replace("\n", "\r"),
    "indented": lambda text: textwrap.indent(text, "    "),
    "quoted": lambda text: textwrap.indent(text, "> > "),
    "in a ticket": lambda text: f"Hi,\n\nat offset: 5 we see {'this ' * 200}\n```\n$ kafka-dump-log\n{text}```\nThanks",
    "grep -n": lambda text: "".join(f"{number}:{line}\n" for number, line in enumerate(text.splitlines())),
    "wrapped by a mail program": lambda text: "\n".join(
        textwrap.fill(line, 72, break_long_words=False, break_on_hyphens=False) for line in text.splitlines()
    ),
    "wrapped by a terminal": wrapped,
    "with a record quoted": lambda text: f"{(one := re.search('{.type...TOPIC.*', text)[0])}\n{text}Why {one}?",
    "twice": lambda text: text + text,
}


@pytest.mark.parametrize("paste", PASTED)
def test_a_quoted_indented_or_wrapped_dump_reads_like_the_binary_log(paste, read, caplog):
    segment, _ = recorded("4.1.2")
    assert answers(read(PASTED[paste](lines_of(segment)))) == answers(open_log(segment))
    assert not caplog.records


def test_utf_16_and_payload_only_dumps_give_the_same_changes_as_the_binary_log(read):
    segment, _ = recorded("3.9.1")
    binary, text = open_log(segment), lines_of(segment)
    assert answers(read(text, "utf-16")) == answers(binary)
    changes = [each for each in binary.history() if each.kind != "controller-election"]
    for less in (
        dump_text(segment, "4.1", skip_record_metadata=True),
        "\n".join(line for line in text.splitlines() if "payload" in line and "NO_OP" not in line),
    ):
        assert [*read(less).history()] == changes


def test_a_dump_without_its_first_records_gets_its_image_from_the_snapshot(read, caplog):
    segment, snapshot = recorded("3.9.1")
    expected = image_to_json(open_log(snapshot).image())
    for whole in (text_of(segment.parent), json_of(segment.parent)):
        tail = re.split(r'(?m)^(?=baseOffset: 80 |{"offset":80,)', whole, maxsplit=1)[1]
        assert image_to_json(read(tail).image()) == expected
    assert not caplog.records


@pytest.mark.integration
@pytest.mark.parametrize("path", [INCIDENT, DATA / "log/demo", DATA / "replay/4.4.0"], ids=lambda path: path.name)
def test_leaders_and_isrs_read_from_a_dump_excerpt_match_the_whole_log(path, read, caplog):
    binary, rng = open_log(path), random.Random(1)
    lines = [each for each in dump_text(binary.reader.segments[0], "3.9").splitlines() if "NO_OP" not in each]
    moves = {each.offset: each for each in binary.history() if each.partition is not None and each.old}
    compared = 0
    for _ in range(12):
        first = rng.randrange(10, len(lines) - 40)
        part = lines[first : first + rng.randrange(40, 400)]
        if not any("payload" in each for each in part):
            continue
        caplog.clear()
        excerpt = read("\n".join(part))
        image = excerpt.image()
        whole = binary.image(image.offset)
        assert f"begins at offset {excerpt.reader.start_offset}" in caplog.text
        for key, topic in image.topics_by_id.items():
            assert topic.name in (whole.topics_by_id[key].name, uuid_to_text(key))
            for number, state in topic.partitions.items():
                real = whole.partition(key, number)
                assert (state.leader, state.isr) == (real.leader, real.isr)
                assert set(state.replicas) <= set(real.replicas)
                compared += 1
        reported = {each.offset: each for each in excerpt.history() if each.partition is not None}
        for offset, change in moves.items():
            if excerpt.reader.start_offset <= offset <= image.offset and change.new.keys() & {"leader", "isr"}:
                assert reported[offset].new.get("leader", "same") in (
                    change.new.get("leader", "same"),
                    *change.new.get("isr", ()),
                )
        diagnose(excerpt.reader, Window(), None, 1)
    assert compared


@pytest.mark.integration
def test_a_text_dump_with_missing_or_truncated_lines_causes_a_warning_or_a_log_error(read, caplog):
    rng, lines = random.Random(2), recorded_text("4.4.0").splitlines()
    for _ in range(40):
        kept = [
            each[: rng.randrange(len(each))] if rng.random() < 0.05 else each for each in lines if rng.random() < 0.9
        ]
        caplog.clear()
        try:
            log = read("\n".join(kept[rng.randrange(len(kept) - 5) :]))
        except LogError:
            continue
        log.image(), [*log.history()], diagnose(log.reader, Window(), None, 1)
        assert caplog.records


def test_a_dump_is_refused_if_it_has_no_payloads_conflicting_records_or_too_many_records(read, monkeypatch):
    text = text_of(INCIDENT)
    with pytest.raises(LogError, match="--cluster-metadata-decoder"):
        read(re.sub(" payload: .*", "", text))
    with pytest.raises(LogError, match="different records at offset"):
        read(text + text_of(DATA / "log/demo"))
    monkeypatch.setattr(convert, "RECORDS_MAX", 500)
    with pytest.raises(LogError, match="limit"):
        read(text.replace("| offset: 434 ", "| offset: 900 "))


def test_a_dump_excerpt_is_accepted_by_log_diagnose_and_log_image_but_refused_by_log_verify(tmp_path, capfd, caplog):
    path = tmp_path / "pasted.txt"
    path.write_text("".join(text_of(INCIDENT, "3.9").splitlines(keepends=True)[300:]))
    with caplog.at_level(logging.WARNING):
        assert main(["log", "diagnose", str(path)]) == 1
    assert "pasted.txt is not the whole log" in capfd.readouterr().err + caplog.text
    assert main(["log", "image", str(path)]) == 0
    assert json.loads(capfd.readouterr().out)["offset"] == 434
    assert main(["log", "verify", str(path)]) == 2
