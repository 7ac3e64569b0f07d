"""`pykraft log diagnose`: reports a cluster's problems from its metadata log."""

import argparse
from typing import Final

import msgspec
lazy import trio

from pykraft.cli.log.common import is_live, log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, client_security, json_option, say
from pykraft.common.progress import Bar
from pykraft.common.terminal import one_line
from pykraft.common.wording import counted
from pykraft.protocol.messages.describe_quorum_response import PartitionData
from pykraft.toolkit.log.diagnosis.problems import KINDS, PAST, PROBLEM, RISK, Problem
from pykraft.toolkit.log.diagnosis.quorum import no_leader
from pykraft.toolkit.log.diagnosis.report import Diagnosis, diagnose
from pykraft.toolkit.log.diagnosis.split import with_splits
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.formatting import BAD, WARN, clock
lazy from pykraft.cli.log.live import fetched
lazy from pykraft.client.live_log import LeaderlessQuorumError
lazy from pykraft.client.quorum import NodeRequestError
lazy from pykraft.toolkit.log.diagnosis.controller_views import controller_views
lazy from pykraft.toolkit.log.diagnosis.voter_watch import watch_voters

TOPICS_SHOWN_MAX: Final = 10
PARTITIONS_SHOWN_MAX: Final = 12
"""The maximum number of partitions listed for one topic. Above it, only their count is shown."""


def add_diagnose(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log diagnose`."""
    parser.epilog = (
        "example: pykraft log diagnose /var/kafka/metadata --topic orders\n"
        f"Problems: {', '.join(name for name, kind in KINDS.items() if kind.level == PROBLEM)}. Risks, leftovers and"
        " faults that are over follow them. Times are UTC.\n"
        "Exit code: 0 no problem was found, 1 there is a problem, 2 error, or the log lacks too much to tell."
    )
    log_argument(parser, live=True)
    parser.add_argument("--topic", metavar="NAME", help="only problems of this topic and of the brokers that hold it")
    window_options(parser, "ignore events, such as unclean elections and flapping, before")
    parser.add_argument(
        "--min-insync-replicas",
        type=int,
        default=1,
        metavar="N",
        help="min.insync.replicas in the brokers' server.properties, which is not in the log (default: 1)",
    )
    skip_unknown_option(parser)
    json_option(parser, 'print {"kind", "offset", "text", "repair", …} for each partition or broker')
    parser.add_argument(
        "--risks", action="store_true", help="with --json: also print risks and past faults, as the text does"
    )
    parser.set_defaults(func=run_diagnose)


def run_diagnose(options: argparse.Namespace) -> int:
    """Print the problems of the cluster."""
    if options.min_insync_replicas < 1:
        raise UsageError("--min-insync-replicas must be at least 1")
    diagnosis = _of_quorum(options) if is_live(options) else _of_log(opened(options), options)
    if options.json:
        findings = diagnosis.findings(with_risks=options.risks)
        for finding in findings:
            print(msgspec.json.encode(finding).decode())
        if diagnosis.precaution and not findings:
            say(diagnosis.precaution)
        if diagnosis.extent or diagnosis.doubts:
            say(_headline(diagnosis))
        for doubt in diagnosis.doubts:
            say(f"In doubt: {one_line(doubt)}.")
        if diagnosis.assumed:
            say(_assumption(diagnosis))
    else:
        _print(diagnosis)
    diagnosis.require_verdict()
    return DONE if diagnosis.is_clean else CHECK_FAILED


def _of_log(log: StoredLog, options: argparse.Namespace, described: PartitionData | None = None) -> Diagnosis:
    with Bar("replay") as bar:
        return diagnose(log, window_of(log, options), options.topic, options.min_insync_replicas, bar, described)


def _of_quorum(options: argparse.Namespace) -> Diagnosis:
    if options.until is not None or len(options.bootstrap_controller) == 1:
        return _of_leader(options)
    views = trio.run(controller_views, options.bootstrap_controller, client_security(options))
    options.bootstrap_controller = [view.address for view in views]
    return with_splits(_of_leader(options), views)


def _of_leader(options: argparse.Namespace) -> Diagnosis:
    try:
        live, described, doubts = fetched(options), None, []
    except LeaderlessQuorumError as error:
        return Diagnosis(
            -1, 0, [no_leader(error.reasons)], unchecked="the rest without a leader: name a node's directory"
        )
    if options.until is None:
        try:
            described = trio.run(watch_voters, live.leader, client_security(options))
        except NodeRequestError as error:
            doubts.append(f"the voters are not checked: {error}")
    return _of_log(opened(options, live.copy.directory), options, described).with_doubts(*doubts)


def _headline(found: Diagnosis) -> str:
    where = f" at offset {found.offset}" if found.offset >= 0 else ""
    when = f", {clock(found.timestamp_ms, with_day=True, with_ms=True)} UTC" if found.timestamp_ms > 0 else ""
    extent = f", {found.extent}" if found.extent else ""
    unchecked = f" Not checked: {found.unchecked}." if found.lacks else ""
    return f"{found.verdict}{where}{when}{extent}.{unchecked}"


def _print(found: Diagnosis) -> None:
    paint, problems = Painter(), found.of_level(PROBLEM)
    for level, title in (
        (PROBLEM, _headline(found)),
        (RISK, "Risks and leftovers:"),
        (PAST, "Earlier, and over:"),
    ):
        if level == PROBLEM or found.of_level(level):
            paint.paragraph(title, "title")
        if level == PROBLEM and found.precaution:
            paint.paragraph(f"Before any repair: {found.precaution}", BAD)
        for doubt in found.doubts if level == PROBLEM else ():
            paint.paragraph(f"In doubt: {doubt}.", WARN)
        for problem in found.of_level(level):
            paint.paragraph(problem.text(found.timestamp_ms), problem.kind.tone)
            if len(problem.subjects) > 1 and problem.subjects[0].topic is not None:
                paint.paragraph(f"  {problem.subjects[0].noun.capitalize()}s: {_partitions(problem)}")
            paint.paragraph(f"  Repair: {problem.explanation.repair}")
    if found.assumed:
        paint.paragraph(_assumption(found), "quiet")
    if found.lacks:
        return
    if not problems:
        paint.paragraph(f"Checked: {found.checked}.", "quiet")
    if not problems or not found.checked:
        paint.paragraph(f"Not checked: {found.unchecked}.", "quiet")


def _assumption(found: Diagnosis) -> str:
    return f"Assumed {found.assumed} where the log has no value; --min-insync-replicas sets the brokers' static value."


def _partitions(problem: Problem) -> str:
    topics, left = problem.topics(TOPICS_SHOWN_MAX)
    names = [
        f"{topic}{'-' if numbers else ''}{','.join(map(str, numbers))}"
        if len(numbers) <= PARTITIONS_SHOWN_MAX
        else f"{topic} ({len(numbers)})"
        for topic, numbers in topics
    ]
    options = "--json" if problem.kind.level == PROBLEM else "--json --risks"
    return " ".join(names) + (f" and {counted(left, 'more topic')} ({options} lists all)" if left else "")
