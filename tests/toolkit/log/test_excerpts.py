"""Findings of `log diagnose` on a dump excerpt hold for the whole log, and no line is dropped silently."""

import json
import random
import re
from collections import Counter
from functools import cache

import pytest

from pykraft import LogError, open_log
from pykraft.cli.main import main
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.dumps.json_dump import JsonDump
from pykraft.toolkit.log.timeline.points import Window
from tests.support.profile import seeds
from tests.toolkit.log.fault_stories import FaultStory
from tests.toolkit.log.samples import DATA, dump_text

INCIDENT = DATA / "incident/follower"
TYPES = "NO_OP", "PARTITION_CHANGE", "PARTITION_RECORD", "TOPIC", "REGISTER_BROKER", "REGISTRATION_CHANGE", "CONFIG"
WORDS = *TYPES, "baseOffset", "payload", '"fenced":1', '"fenced":-1', '"leader":-1', '"partitionId":0', '"isr"'


class Whole:
    """A complete binary log and its text dumps, used as the ground truth for findings about excerpts."""

    def __init__(self, path):
        log = open_log(path)
        segment = log.reader.segments[0]
        texts = [dump_text(segment, each) for each in ("3.9", "4.1")]
        texts += ["".join(JsonDump(segment, "4.4.0").lines()), dump_text(segment, "4.1", skip_record_metadata=True)]
        self.texts = [each.split("\n") for each in texts]
        self.image, self.history = cache(log.image), [*log.history()]
        self.findings = cache(lambda offset: log.diagnose(until=offset, risks=True))
        headers = [each.batch.header for each in log.reader.batches()]
        self.times = [each.max_timestamp_ms for each in headers for _ in range(each.record_count)]
        self.names = {
            uuid_to_text(each.message.topic_id): each.message.name for each in log if each.message.API_KEY == 2
        }

    def state(self, finding, offset):
        topic = self.image(offset).topics_by_name.get(self.names.get(finding.topic, finding.topic))
        return topic and topic.partitions.get(finding.partition)

    def holds(self, finding, offset):
        """Return whether the complete log confirms a finding at `offset`."""
        state, text = self.state(finding, offset), finding.text
        own = [each for each in self.history if each.offset >= offset and each.broker == finding.broker]
        match finding.kind:
            case "offline-partition" | "past-outage":
                return state and state.leader < 0
            case "fenced-broker":
                return (
                    finding.broker in self.image(offset).brokers and self.image(offset).brokers[finding.broker].fenced
                )
            case "stuck-reassignment":
                return state and state.is_reassigning
            case "under-replicated" | "under-min-isr":
                named = {*map(int, re.findall("[0-9]+", re.search("lacks brokers? ([0-9, and]+)", text)[1]))}
                configs = self.image(offset).topic_configs(finding.topic)
                is_below = finding.kind == "under-replicated" or f" is {configs['min.insync.replicas']}" in text
                return is_below and f"only {len(state.isr)} " in text and named <= {*state.replicas} - {*state.isr}
            case "unclean-election":
                is_unclean = any((each.kind, each.offset) == (finding.kind, offset) for each in self.history)
                return is_unclean and state and f"broker {state.leader} " in text
            case "past-fencing" | "flapping-broker":
                kinds = " ".join(each.kind for each in own if each.kind.startswith("broker-"))
                lost, times = "broker-fenced broker-unfenced", int([1, *re.findall("least ([0-9]+)", text)][-1])
                return kinds.startswith(lost) and kinds.count(lost) >= times
            case "past-quorum-outage":
                is_planned = all(each.fenced for each in self.image(offset).brokers.values())
                is_known = any((each.kind, each.offset) == (finding.kind, offset) for each in self.findings(offset + 1))
                length_s = round((self.times[offset + 1] - self.times[offset]) / 1000)
                return f" {length_s} s " in text and (is_known or (is_planned and "planned if" in text))
        pytest.fail(f"no check for {finding}")


def shortened(lines, whole, draw):
    pattern = re.compile("|".join(draw.sample([*WORDS, *whole.names], draw.randrange(1, 4))))
    first, last = sorted(draw.choices(range(len(lines) + 1), k=2))
    chance, width = draw.choice((0.005, 0.05, 0.5)), draw.randrange(150, 400)
    return draw.choice(
        [
            lambda: lines[first:],
            lambda: lines[:last],
            lambda: [*lines[:first], "...", *lines[last:]],
            lambda: [each for each in lines if pattern.search(each)],
            lambda: [each for each in lines if not pattern.search(each)],
            lambda: [each for each in lines if "NO_OP" not in each],
            lambda: [each for each in lines if draw.random() > chance],
            lambda: [each[:width] for each in lines],
            lambda: [each[: draw.randint(0, len(each))] if draw.random() < chance else each for each in lines],
        ]
    )()


def check_statements(whole, found):
    findings = found.findings(with_risks=True)
    assert found.timestamp_ms in (0, whole.times[found.offset])
    if found.checked:  # It has run every check, so it has to agree with the whole log.
        reported, true = (
            {
                re.sub(r" \(if the missing[^)]*\)", "", finding.text)
                for finding in side
                if finding.kind not in NEED_ALL_RECORDS
            }
            for side in (findings, whole.findings(found.offset))
        )
        assert reported == true
        findings = [finding for finding in findings if finding.kind == "past-quorum-outage"]
    else:
        assert (bool(found.lacks), found.is_conclusive) == (True, False)
    for finding in findings:
        assert "unclean" not in finding.repair
        if finding.timestamp_ms is None:
            assert "at some time" in finding.text
            assert any(whole.holds(finding, change.offset) for change in whole.history), finding
            continue
        assert finding.timestamp_ms == whole.times[finding.offset]
        assert whole.holds(finding, finding.offset), finding
        if (
            finding.level == "problem"
            and not finding.assumed
            and finding.kind not in ("unclean-election", "flapping-broker")
        ):
            assert whole.holds(finding, found.offset), finding


NEED_ALL_RECORDS = "past-quorum-outage", "unregistered-voter"
"""The kinds of finding that `log diagnose` may miss in a text dump.

They depend on NoOpRecords, or on the voter set, which kafka-dump-log prints only from 4.1 on.
"""


def check_outages(whole, found, offsets):
    """Assert that diagnosing the log excerpt `found` reports each outage whose records are among `offsets`.

    The expected outages come from the complete log, `whole`. Return how many were expected.
    """
    reported = {(each.kind, each.offset) for each in found.findings(with_risks=True)}
    needed = {"offline-partition": [0], "past-quorum-outage": [-1, 0, 1]}
    held = {
        (each.kind, each.offset)
        for each in whole.findings(found.offset)
        if each.kind in needed and all(each.offset + step in offsets for step in needed[each.kind])
    }
    assert held <= reported
    return len(held)


@pytest.mark.integration
def test_the_diagnosis_of_a_random_dump_excerpt_is_consistent_with_the_whole_log(tmp_path):
    paths = [INCIDENT, *sorted(each.parent for each in DATA.glob("diagnosis/*/__cluster_metadata-0"))]
    logs = [Whole(each) for each in (*paths, *(FaultStory(n, tmp_path / str(n)).log.path for n in range(10)))]
    counts, failures = Counter(), {}
    for seed in seeds(300, nightly=2200):
        draw = random.Random(seed)
        whole = draw.choice([*logs, *logs[:1] * 3])
        lines = original = draw.choice(whole.texts)
        for _ in range(draw.randrange(1, 4)):
            lines = shortened(lines, whole, draw)
        (path := tmp_path / f"{seed}.txt").write_text("\n".join(lines))
        intact = "\n".join({*lines} & {*original})
        try:
            found = diagnose(open_log(path).reader, Window(), None, 1)
        except LogError:
            assert '_RECORD"' not in intact, seed
            continue
        try:
            check_statements(whole, found)
            offsets = {*map(int, re.findall(r'(?m)^(?:\| offset: |\{"offset":)([0-9]+)', intact))}
            counts.update(excerpts=1, statements=len(found.findings(with_risks=True)))
            counts.update(outages=check_outages(whole, found, offsets))
            path.unlink()
        except AssertionError as error:
            failures[seed] = str(error)[:600]
    print(dict(counts), *failures.items(), sep="\n")  # noqa: T201
    assert not [*failures]
    assert counts["outages"] > 20


@cache
def lines_of(path):
    return dump_text(open_log(path).reader.segments[0], "3.9").splitlines()


def grep(pattern, path=INCIDENT):
    return [each for each in lines_of(path) if re.search(pattern, each)]


@pytest.fixture
def run(tmp_path, capfd, caplog):
    def save_and_run(lines, *words):
        (path := tmp_path / f"{len([*tmp_path.iterdir()])}.txt").write_text("\n".join(lines))
        code, printed = main(["log", *(words or ["diagnose"]), str(path)]), capfd.readouterr()
        return code, printed.out.splitlines(), printed.err + caplog.text

    return save_and_run


def test_diagnose_reports_an_outage_but_no_broker_states_if_the_excerpt_covers_only_one_topic(run):
    code, printed, _ = run(grep("Pgvb5ijTSoOtfOiOTJDrHA"))
    assert (code, "excerpt" in printed[0], printed[1].split()[0]) == (1, True, "orders-7")
    assert not re.search("running|unclean", " ".join(printed))


@pytest.mark.parametrize(
    "excerpt",
    [
        lambda: [each[:200] for each in lines_of(INCIDENT)],
        lambda: grep("TOPIC_RECORD|PARTITION_RECORD|REGISTER_BROKER", DATA / "diagnosis/routine"),
        lambda: grep("FEATURE_LEVEL"),
        lambda: grep("TRANSACTION|FEATURE_LEVEL|ZK_MIGRATION|REGISTER_", DATA / "diagnosis/kafka-killed"),
    ],
)
def test_diagnose_exits_2_as_inconclusive_if_a_dump_excerpt_has_too_little_data(excerpt, run):
    code, [headline], _ = run(excerpt())
    assert (code, headline.startswith("Cannot tell"), "excerpt" in headline) == (2, True, True)
    assert run(excerpt(), "diagnose", "--json", "--topic", "unheard-of")[:2] == (2, [])


@pytest.mark.parametrize("pattern", ["^(?!.*NO_OP)", "payload(?!.*NO_OP)"])
@pytest.mark.parametrize("path", [INCIDENT, DATA / "diagnosis/kafka-killed"], ids=lambda path: path.name)
def test_a_dump_without_no_op_records_gives_the_same_findings_as_the_log(pattern, path, run):
    code, printed, _ = run(grep(pattern, path), "diagnose", "--json")
    found = [json.loads(each) for each in printed]
    assert [(each["kind"], each["offset"]) for each in found] == [
        (each.kind, each.offset) for each in open_log(path).diagnose()
    ]
    assert (code, all("missing records" in each["assumed"] for each in found)) == (1, True)


def test_unreadable_lines_without_an_offset_are_counted(run):
    lines = [each[each.index("payload") :] for each in grep("TOPIC_RECORD|PARTITION_RECORD")[:4]]
    assert "3 record(s) without an offset" in run([lines[0], *(f"{each[:-2]}, ...}}}}" for each in lines[1:])])[2]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('"data":{"', '"data":{"ofAFork":1,"'),
        ('"addingReplicas":[]', '"addingReplicas":null'),
        (',"fenced":true', ""),
        ("_RECORD", "\x1b[01;31m\x1b[K_RECORD\x1b[m\x1b[K"),
        ("payload: {", r"payload: \{"),
        ("payload: ", ""),
        ("\n", " "),
    ],
)
def test_extra_fields_colour_codes_and_markup_in_a_dump_do_not_affect_its_records(old, new, run):
    lines = lines_of(DATA / "diagnosis/empty-disk")
    assert old in (text := "\n".join(lines))
    assert run([text.replace(old, new)], "dump", "--json")[1] == run(lines, "dump", "--json")[1]


def test_bare_json_payloads_are_read_as_records(run):
    lines = [each[each.index("{") :] for each in grep("TOPIC_RECORD")]
    assert len(run(lines, "history")[1]) == len(lines)


def test_the_error_for_an_unusable_excerpt_says_why_it_cannot_be_read(run):
    assert "only control records" in run(grep("controlType|isControl: true"))[2]
    assert "shortened" in run([each[:-9] for each in grep("TOPIC_RECORD")])[2]


def test_the_dump_of_an_excerpt_has_no_placeholder_records(run):
    lines = grep("PARTITION_CHANGE")[::9]
    assert [each for each in run(lines, "dump")[1] if each.startswith("|")] == lines


@pytest.mark.parametrize(
    ("missing", "last"),
    [
        ("END_TRANSACTION", "PARTITION_RECORD"),
        ("REGISTER_CONTROLLER", "PARTITION_RECORD"),
        ('baseOffset|"fenced":-1', "TOPIC_RECORD"),
    ],
)
def test_diagnose_exits_2_as_inconclusive_if_an_excerpt_omits_a_metadata_change(missing, last, run):
    lines = lines_of(DATA / "diagnosis/same-address")
    end = next(at for at, each in enumerate(lines) if last in each)
    code, [headline], _ = run([each for each in lines[: end + 1] if not re.search(missing, each)])
    assert (code, headline.startswith("Cannot tell")) == (2, True)


@pytest.mark.parametrize(("mark", "later"), [(["..."], '"fenced":1'), ([], '"leader":-1')])
def test_a_payload_after_omitted_lines_does_not_inherit_the_preceding_offset(mark, later, run):
    lines = dump_text(open_log(INCIDENT).reader.segments[0], "4.1", skip_record_metadata=True).splitlines()
    end = next(at for at, each in enumerate(lines) if '"fenced":-1' in each and "count: 1 " in lines[at - 1])
    assert "lacks offsets or times" in run([*lines[:end], *mark, next(each for each in lines if later in each)])[1][0]


@pytest.mark.parametrize("stump", ['{"o', "| offs"])
def test_a_line_truncated_after_a_few_characters_is_reported_as_a_record_without_an_offset(stump, run):
    assert "1 record(s) without an offset" in run([*grep("TOPIC_RECORD"), stump])[2]
