"""Tests `log history`, including the selection of changes by offset and time."""

import os
import pty
import subprocess

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from tests.support.command import PYKRAFT
from tests.toolkit.log.logs import NOON_MS, Log, broker, change, config, objects, topic, topic_id
from tests.toolkit.log.samples import DATA, RELEASES, recorded


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [1, 2], [2, 3]))  # offsets 3 to 5, 12:00:01
    log.add(change("a", 0, isr=[1]), change("a", 1, isr=[3], leader=3), broker(2, fenced=1))  # 6 to 8
    log.idle(600)
    log.add(config(2, "a", "retention.ms", "5"), config(4, "3", "ssl.key.password", "hunter2"))  # 609, 610, 12:10:03
    log.idle(100)
    return log


@pytest.mark.parametrize(
    ("words", "offsets"),
    [
        ("", [0, 1, 2, 3, 6, 7, 8, 609, 610]),
        ("--topic a", [3, 6, 7, 609]),
        ("--topic a --partition 1", [3, 5, 7, 609]),
        ("--broker 3", [2, 5, 7, 610]),
        ("--broker 2 --topic a", [4, 5, 6, 7]),
        ("--config retention.ms", [609]),
        ("--from 7 --until 609", [7, 8, 609]),
        ("--from 6 --until 6", [6]),
        ("--from -100s", [609, 610]),
        ("--from -1m39s", []),
        ("--from 12:00:02 --until=-10m", [6, 7, 8]),
        ("--until 2024-05-01T14:00:01+02:00", [0, 1, 2, 3]),
    ],
)
def test_history_filters_select_changes_by_topic_partition_broker_config_offset_and_time(words, offsets, log, capsys):
    assert [each["offset"] for each in objects(capsys, "history", log.path, *words.split())] == offsets


def test_a_topic_creation_is_listed_as_one_change_even_if_it_includes_a_clear_elr_record():
    found = list(pykraft.open_log(DATA / "shapes/one-combined").history(topic="orders", until=20))
    assert [(each.offset, each.text) for each in found] == [
        (14, "Topic orders created, 1 partition, replication factor 1"),
        (14, "Config of topic orders, min.insync.replicas: 1"),
    ]


def test_a_topics_history_shows_its_clear_elr_record_even_if_the_batch_creates_another_topic(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [1, 2]))
    log.add(change("a", 0, isr=[1], eligible_leader_replicas=[2]))
    created, partition = topic("ab", [1])
    cleared = log.add(created, ClearElrRecord("a"), partition) - 1
    assert list(pykraft.open_log(tmp_path).history(topic="a"))[-1].offset == cleared


def test_a_change_has_old_and_new_values_but_no_secret(log, capsys):
    *_, moved, _, _, secret = found = objects(capsys, "history", log.path)
    assert moved == {
        "kind": "partition-changed",
        "text": "a-1: leader 2 → 3, in sync 2 3 → 3",
        "topic": "a",
        "partition": 1,
        "old": {"leader": 2, "isr": [2, 3]},
        "new": {"leader": 3, "isr": [3]},
        "offset": 7,
        "timestamp_ms": NOON_MS + 2000,
    }
    assert secret["new"] == "[hidden]"
    assert "hunter2" not in str(found)


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--topic aa", "no topic 'aa' in this part of the log; did you mean 'a'?"),
        ("--topic a --partition 2", "has no partition 2"),
        ("--partition 0", "Name the topic too"),
        ("--broker 9", "the brokers are 1, 2, 3"),
        ("--from 9 --until 8", "the range is empty"),
        ("--until 9999", "it ends with 710"),
        ("--from 9999", "it ends with 710"),
        ("--until 2020-01-01", "nothing that early"),
        ("--from 25:00", "neither an offset nor a time"),
        ("--from -5", "neither an offset nor a time"),
    ],
)
def test_a_filter_that_cannot_match_the_log_exits_2_with_the_reason(words, message, log, capsys):
    assert main(["log", "history", str(log.path), *words.split()]) == 2
    assert message in capsys.readouterr().err


def test_changes_that_cancel_out_in_one_batch_are_listed(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [1]), change("a", 0, leader=-1), change("a", 0, leader=1), RemoveTopicRecord(topic_id("a")))
    kinds = [each.kind for each in pykraft.open_log(tmp_path).history(topic="a")]
    assert kinds == ["topic-created", "partition-offline", "partition-online", "topic-deleted"]


def test_history_omits_aborted_and_open_transactions(tmp_path, caplog):
    log = Log(tmp_path, [1])
    log.add(BeginTransactionRecord(), *topic("aborted", [1]), AbortTransactionRecord())
    end = log.add(BeginTransactionRecord(), *topic("kept", [1]), EndTransactionRecord())
    log.add(BeginTransactionRecord(), *topic("open", [1]))
    assert [(each.topic, each.offset) for each in pykraft.open_log(tmp_path).history(start=1)] == [("kept", end)]
    assert "has not ended" in caplog.text


@pytest.mark.parametrize("release", RELEASES)
def test_history_read_from_a_snapshot_equals_history_read_from_the_segments(release):
    log, alone = pykraft.open_log(DATA / "replay" / release), pykraft.open_log(recorded(release)[0])
    whole = [*alone.history()]
    for start in (log.reader.checkpoints[-1].end.offset + step for step in (-1, 0)):
        if start <= alone.image().offset:
            assert [*log.history(start=start)] == [each for each in whole if each.offset >= start]
    assert [*log.history()] == whole != []


def test_the_history_of_a_snapshot_without_segments_is_empty_and_logs_the_reason(caplog):
    assert [*pykraft.open_log(recorded("3.9.1")[-1]).history()] == []
    assert "only a snapshot of earlier changes" in caplog.text


@pytest.mark.integration
@pytest.mark.parametrize("no_colour", ["", "1"])
def test_terminal_output_is_coloured_and_escapes_control_characters_in_names(no_colour, tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a\x1b[2J\nb", [1]), broker(2, fenced=1))
    ours, theirs = pty.openpty()
    command = [*PYKRAFT, "log", "history", str(tmp_path), "--from", "3"]
    with open(ours, "rb", buffering=0) as terminal, open(theirs, "wb") as output:
        subprocess.run(command, stdout=output, env=os.environ | {"NO_COLOR": no_colour, "TERM": "xterm"}, check=True)
        shown = terminal.readline() + terminal.readline()
    assert (b"\x1b[31mBroker 2 fenced\x1b[0m" in shown, b"\x1b" in shown) == (not no_colour, not no_colour)
    assert rb"Topic a\x1b[2J\nb created" in shown


def test_a_brokers_history_includes_changes_of_cluster_wide_default_configs(tmp_path):
    log = Log(tmp_path / "defaults")
    log.add(config(4, "", "num.io.threads", "3"), config(4, "2", "num.io.threads", "4"))
    assert [found.new for found in pykraft.open_log(log.path).history(broker=1) if found.kind == "config"] == ["3"]
