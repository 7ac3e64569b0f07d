"""Judges the controller suite's report: changes one field of pykraft's responses or records, and reads the causes.

`python -m tests.conformance.changed_fields SEED COUNT` runs the suite for each of COUNT random changes. The suite
and the controller share one event loop on a virtual clock, so that a run costs no waiting time. It also leaves out the
cases in whose traffic the change would alter nothing.
"""

# ruff: noqa: T201 - a command

import argparse
import logging
import re
import statistics
from collections import defaultdict
from contextlib import suppress
from functools import cache
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import trio
import trio.testing
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError
from pykraft.conformance.case import Option
from pykraft.conformance.causes import by_urgency, causes
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.instruments import examine
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, Watcher, run
from pykraft.conformance.terminal import details
from pykraft.core.controller.releases import Release
from pykraft.core.log.batch import encode_batch, iter_batches, whole_batches
from pykraft.gate import Gate
from pykraft.journal.request import decode_response_to_with_version
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request_header, encode_response
from pykraft.protocol.layout import layout
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.server.node import run_node
from pykraft.testing.controllers.start import directory_or_temporary, node_of
from pykraft.transport import KafkaRequest
from tests.conformance.history_runs import AUTHORIZER

RELEASE = Release(3, 9)
FREE_FIELDS = ("throttleTimeMs", "errorMessage")
"""The fields for which every value is right."""
EVERY_CASE = "C-*"
SHARING = ("C-GEN", "C-TIM", "C-LOG", "C-SNP")
"""The groups whose cases judge traffic of their first case. The last two also judge the records of all other cases."""
NUMBER_KINDS = {"one more": lambda value: value + 1, "one less": lambda value: value - 1, "zero": lambda _: 0}
ERROR_KINDS = {
    "always an error": lambda _: ErrorCode.UNKNOWN_SERVER_ERROR,
    "another error": lambda code: code and ErrorCode.UNKNOWN_SERVER_ERROR,
    "never an error": lambda _: ErrorCode.NONE,
}


class Change(NamedTuple):
    """One kind of wrong value, in every occurrence of the field at `path` in an API's responses or a record."""

    message: str
    path: str
    kind: str

    def __str__(self):
        return f"{self.message} {self.path}: {self.kind}"


def _kinds(field):
    if field.is_array:
        return {"last entry left out": lambda entries: entries[:-1]}
    if field.name.endswith(("errorCode", "ErrorCode")):
        return ERROR_KINDS
    if field.struct is not None or field.name in FREE_FIELDS:
        return {}
    if "int" in field.kind or field.kind == "float64":
        return NUMBER_KINDS
    return {"zero": lambda value: bytes(16) if field.kind == "uuid" else type(value)()}


def _possible(struct, version, prefix=""):
    """Yield the path and the kind of each change that would alter a message."""
    for field in layout(type(struct)):
        if version in field.versions and (value := getattr(struct, field.attr)) is not None:
            yield from ((prefix + field.name, kind) for kind, wrong in _kinds(field).items() if wrong(value) != value)
            for each in () if field.struct is None else value if field.is_array else [value]:
                yield from _possible(each, version, f"{prefix}{field.name}.")


def _changed(struct, version, path, kind):
    name, _, rest = path.partition(".")
    field = next(each for each in layout(type(struct)) if each.name == name)
    if version not in field.versions or (value := getattr(struct, field.attr)) is None:
        return struct
    if not rest:
        value = _kinds(field)[kind](value)
    elif field.is_array:
        value = [_changed(each, version, rest, kind) for each in value]
    else:
        value = _changed(value, version, rest, kind)
    return replace(struct, **{field.attr: value})


class Changer(Gate, Watcher):
    """Applies `changes` to what a controller sends. Without any, it collects the changes that would have an effect.

    `possible` has the cases that each of those would reach. What the suite learns before its first case reaches all.
    """

    wants_disk = False

    def __init__(self, *changes):
        super().__init__(self._intercept)
        self.possible = defaultdict(set)
        self.running = EVERY_CASE
        self._changes = changes
        self._names = {each.message for each in changes}
        self._reads_records = not changes or any(name.endswith("Record") for name in self._names)
        if changes:
            self._record = cache(self._record)

    def begins(self, group, case):
        self.running = group.id if group.id in SHARING else case.id

    def _message(self, name, message, version):
        if not self._changes:
            for each in _possible(message, version):
                self.possible[Change(name, *each)].add(self.running)
        for change in self._changes:
            if change.message == name:
                message = _changed(message, version, change.path, change.kind)
        return message

    def _record(self, value):
        message, version = decode_record(value)
        with suppress(ProtocolError):  # The wrong value does not fit into the field.
            return encode_record(self._message(type(message).__name__, message, version), version)
        return value

    def _batches(self, data):
        data, position = whole_batches(data), 0
        for header, values, _ in iter_batches(data):
            changed = list(values) if header.is_control else [self._record(bytes(each)) for each in values]
            place = {"base_offset": header.base_offset, "leader_epoch": header.leader_epoch}
            if changed == list(values):
                yield data[position : position + header.size]
            else:
                yield encode_batch(changed, timestamp_ms=header.base_timestamp_ms, **place)
            position += header.size

    async def _intercept(self, message, deliver):
        frame = await deliver(message)
        if not isinstance(message, KafkaRequest):
            return frame
        with suppress(ProtocolError):
            header = decode_request_header(message.frame)[0]
            key = header.request_api_key
            has_records = key == ApiKey.FETCH and self._reads_records
            if has_records or not self._changes or api_name(key) in self._names:
                response, version = decode_response_to_with_version(header, frame)
                for topic in response.responses if has_records else ():
                    for partition in (each for each in topic.partitions if each.records):
                        partition.records = b"".join(self._batches(partition.records))
                response = self._message(api_name(key), response, version)
                return encode_response(key, version, header.correlation_id, response)
        return frame


def results_with(gate, *cases, known=None):
    """Run the selected cases, or all, against a new controller behind `gate`. Raises NodeRequestError."""

    async def in_place(function, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return function(*arguments)

    async def run_suite(directory):
        settings, config = node_of(directory, str(RELEASE), 1, None, "127.0.0.1", 0, None, 1, **AUTHORIZER)
        selection = Selection(cases, release=RELEASE, allowed=[Option.SLOW])  # A flag keeps C-TIM from starting early.
        async with trio.open_nursery() as nursery:
            node = await nursery.start(run_node, config, settings, lambda *_, **__: None, gate)
            try:
                target = await Controller.find(Settings([node.address], node.cluster_id, RELEASE, seed=1))
            except NodeRequestError as error:
                outcome = error
            else:
                selected = [case for group in groups() for case in group if selection.includes(case)]
                if not cases:
                    async with target.case():
                        await target.image_if_served()  # The first records concern every case.
                gate.running = None
                await examine(target, [case for case in selected if selection.missing(case, RELEASE) is None])
                outcome = await run(groups(), target, selection, known, gate)
            nursery.cancel_scope.cancel()
        return outcome

    # The clock jumps only when all tasks wait, so no thread may work meanwhile. It also creeps, which ends busy loops.
    clock = trio.testing.MockClock(rate=0.02, autojump_threshold=0.0005)
    with directory_or_temporary(None) as directory, patch.object(trio.to_thread, "run_sync", in_place):
        outcome = trio.run(run_suite, Path(directory), clock=clock)
    if isinstance(outcome, NodeRequestError):
        raise outcome
    return outcome


def titles(results):
    """Return the titles of the causes in the report's order, which begins with that of "Fix first"."""
    return [cause.title for section in by_urgency(causes(results), results).values() for cause in section]


def names(title, change):
    """Return whether a cause's title blames the API or record of a change, and does not just quote it in an example."""
    title = re.split(r" is (?:wrong|broken)\b", title)[0]
    return re.search(rf"\b{change.message}(Response)?\b", title) is not None


@cache
def reached_cases():
    """Return each change that alters a run of the suite, with the cases and groups that it can reach."""
    results = results_with(gate := Changer())
    assert not titles(results), titles(results)
    return {
        change: sorted(cases - {None} | set(SHARING[2:] if change.message.endswith("Record") else ()))
        for change, cases in sorted(gate.possible.items())
    }


def draw(seed, count):
    """Draw a message, then one of its fields, then a kind of change, among those that alter a run of the suite."""
    changes = reached_cases()
    possible = defaultdict(lambda: defaultdict(list))
    for change in changes:
        possible[change.message][change.path].append(change)
    rng, drawn = Random(seed), {}
    while len(drawn) < min(count, len(changes)):
        drawn[rng.choice(rng.choice(list(rng.choice(list(possible.values())).values())))] = None
    return list(drawn)


def judge(changes, *, verbose=False):
    """Print each change with its first cause, and the totals. Return whether the reports meet the goals."""
    sizes, named, errors = [], 0, 0
    for change in changes:
        try:
            results = results_with(Changer(change), *reached_cases()[change])
            found = titles(results)
        except NodeRequestError as error:  # The suite cannot begin, and this message is its whole report.
            results, found = [], [str(error)]
        broken = [each for each in results if each.verdict is Verdict.ERROR]
        errors += bool(broken)
        if found:
            sizes.append(len(found))
            named += (is_named := names(found[0], change))
            print(f"{'named' if is_named else 'WRONG'}  {change}; {len(found)} causes; {found[0][:200]}", flush=True)
        else:
            print(f"not noticed  {change}", flush=True)
        for title in found[1:8] if verbose else ():
            print(f"    {title[:200]}", flush=True)
        for result in broken[:2]:
            print(*details(result, ""), sep="\n", flush=True)
    median = statistics.median(sizes or [0])
    print(f"{len(sizes)} of {len(changes)} noticed, {named} named first, {errors} with errors, median {median} causes")
    return named >= 0.9 * len(sizes) and not errors and median <= 3


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("count", type=int)
    parser.add_argument("--after", type=int, default=0, metavar="N", help="begin after the seed's first N changes")
    parser.add_argument("-v", "--verbose", action="store_true", help="also print the later causes")
    options = parser.parse_args()
    logging.disable()
    raise SystemExit(
        not judge(draw(options.seed, options.after + options.count)[options.after :], verbose=options.verbose)
    )
