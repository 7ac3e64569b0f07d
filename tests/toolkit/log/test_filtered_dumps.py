"""Tests the log commands and test clusters on text dumps from which `grep` has removed records."""

import json
import re
from functools import cache

import pytest

from pykraft import LogError, open_log
from pykraft.cli.main import main
from pykraft.testing import cluster
from pykraft.toolkit.log.checks.copies import compare
from pykraft.toolkit.log.dumps.export import export_parquet
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.log.timeline.stats import stats
from tests.toolkit.log.samples import DATA, dump_text

pytestmark = pytest.mark.integration
INCIDENT = DATA / "incident/follower"


@cache
def lines():
    return dump_text(open_log(INCIDENT).reader.segments[0], "3.9").splitlines()


@pytest.fixture
def grep(tmp_path):
    def filtered(pattern):
        (tmp_path / "dump.txt").write_text("\n".join(line for line in lines() if re.search(pattern, line)))
        return open_log(tmp_path / "dump.txt")

    return filtered


def of_kind(log, kind):
    return {change.offset: change.text for change in log.history() if change.kind == kind}


@pytest.mark.parametrize("kept", ["PARTITION_RECORD", "baseOffset", 'baseOffset|CONFIG|"partitionId":[01],'])
def test_a_filtered_dump_never_reports_a_wrong_partition_count_for_a_new_topic(grep, kept):
    whole, found = of_kind(open_log(INCIDENT), "topic-created"), of_kind(grep(f"TOPIC_RECORD|{kept}"), "topic-created")
    assert found.keys() == whole.keys() != set()
    for offset, text in found.items():
        assert whole[offset].startswith(text.partition(", at least")[0])


@pytest.mark.parametrize(("recovery_state", "unclean"), [(0, []), (1, [12])])
def test_an_election_after_omitted_records_counts_as_unclean_only_if_the_leader_is_recovering(
    tmp_path, recovery_state, unclean
):
    """Electing broker 2 may have been clean, because the missing record 11 may have added it to the ISR."""
    line = next(line for line in lines() if "PARTITION_CHANGE" in line)
    head, payload = line[line.index(" CreateTime") :].split("payload: ")
    record, text = json.loads(payload), ""
    partition = {"topicId": record["data"]["topicId"], "partitionId": 0}
    for offset, leader, state in (10, 1, 0), (12, 2, recovery_state):
        data = partition | {"leader": leader, "isr": [leader], "leaderRecoveryState": state}
        text += f"| offset: {offset}{head}payload: {json.dumps(record | {'data': data})}\n"
    (tmp_path / "dump.txt").write_text(text)
    assert list(of_kind(open_log(tmp_path / "dump.txt"), "unclean-election")) == unclean


def test_the_error_for_a_missing_partition_says_that_the_dump_is_an_excerpt(grep):
    with pytest.raises(LogError, match="excerpt"):
        list(grep("TOPIC_RECORD").history(topic="orders", partition=1))


def test_stats_and_export_cover_only_the_records_left_in_a_filtered_dump(grep, tmp_path):
    log, count = grep("PARTITION_CHANGE").reader, sum("PARTITION_CHANGE" in line for line in lines())
    types = {share.name: share.records for share in stats(log, Window()) if share.by == "type"}
    assert types == {"PARTITION_CHANGE_RECORD": count}
    assert export_parquet(log, tmp_path / "tables") == {"partition_change_record": count}


def test_comparing_log_copies_raises_log_error_if_a_copy_is_a_filtered_dump(grep):
    with pytest.raises(LogError, match="filtered lacks records"):
        compare([open_log(INCIDENT).reader, grep("baseOffset|PARTITION").reader], ["whole", "filtered"])


def test_the_tail_of_a_text_dump_is_not_reported_as_diverged_from_its_log(tmp_path):
    text = "\n".join(lines())
    (tmp_path / "end.txt").write_text(text[text.index("baseOffset: 424 ") :])
    whole, end = compare([open_log(INCIDENT).reader, open_log(tmp_path / "end.txt").reader], ["whole", "end"])
    assert (whole.state, end.state, end.topics) == ("most-advanced", "most-advanced", None)


@pytest.mark.parametrize(("kept", "partitions"), [("TOPIC_RECORD", [0]), ('ON_RECORD.*"partitionId":2,', [0, 1, 2])])
def test_a_test_cluster_started_from_a_filtered_dump_accepts_writes(grep, kept, partitions):
    with cluster(from_log=grep(f"REGISTER_BROKER|TOPIC_RECORD|{kept}|NO_OP")) as c:
        assert all(broker.running for broker in c.brokers.values())
        assert c.read(lambda image: sorted(image.topics_by_name["orders"].partitions)) == partitions
        assert [c.produce("orders", "tea", partition=index).offset for index in partitions] == [0] * len(partitions)
        assert "orders" in " ".join(c.left_out)


def test_a_test_cluster_started_from_a_filtered_dump_leaves_fenced_brokers_stopped(grep):
    fenced = {key for key, broker in open_log(INCIDENT).image().brokers.items() if broker.fenced}
    with cluster(from_log=grep("BROKER")) as c:
        assert {key for key, broker in c.brokers.items() if not broker.running} == fenced != set()


def without_no_ops(name, tmp_path):
    text = dump_text(open_log(DATA / "incident" / name).reader.segments[0], "3.9")
    (tmp_path / name).write_text("".join(line for line in text.splitlines(True) if "NO_OP_RECORD" not in line))
    return open_log(tmp_path / name).reader


def test_compare_assumes_that_gaps_in_dumps_are_no_op_records_and_says_so(tmp_path, capsys):
    names = ["behind", "successor"]
    whole = compare([open_log(DATA / "incident" / name).reader for name in names], names)
    found = compare([without_no_ops(name, tmp_path) for name in names], names)
    assert [(each.state, each.topics, each.partitions) for each in found] == [
        (each.state, each.topics, each.partitions) for each in whole
    ]
    assert [bool(each.assumed) for each in (*whole, *found)] == [False, False, True, True]
    main(["log", "compare", str(tmp_path / "behind"), str(tmp_path / "successor")])
    assert "NoOpRecords" in capsys.readouterr().out


def test_a_dump_without_no_op_records_does_not_diverge_from_its_log(tmp_path):
    _, text = compare([open_log(INCIDENT).reader, without_no_ops("follower", tmp_path)], ["whole", "text"])
    assert text.state in ("behind", "most-advanced")


def test_a_dump_with_skip_record_metadata_gives_the_logs_topic_and_partition_counts(tmp_path):
    binary = open_log(DATA / "incident/successor").reader
    (tmp_path / "dump.txt").write_text(dump_text(binary.segments[0], "3.9", skip_record_metadata=True))
    whole, text = compare([binary, open_log(tmp_path / "dump.txt").reader], ["whole", "text"])
    assert (text.state, text.topics, text.partitions) == ("most-advanced", whole.topics, whole.partitions)
    assert whole.topics
