"""Reads the output of a chaos run's application, and compares it with the input."""

from __future__ import annotations

import signal
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from typing import Final

from pykraft.chaos import tokens
from pykraft.chaos.evidence import Doubt, Evidence, Kind
from pykraft.chaos.ledger import Ledger
from pykraft.common.polling import poll
from pykraft.errors import PykraftError
from pykraft.testing import cluster_records
from pykraft.testing.chaos.application import signal_group
from pykraft.testing.chaos.input_writer import InputWriter
from pykraft.testing.chaos.options import ChaosOptions, OutputFunction
from pykraft.testing.cluster_brokers import ClusterBrokers

COMMAND_S_MAX: Final = 60.0
COMMAND_BYTES_MAX: Final = 256 * 1024 * 1024
ERROR_BYTES_SHOWN: Final = 300
OUTPUT_KINDS: Final[tuple[Kind, ...]] = ("missing", "repeated")


class OutputError(PykraftError):
    """The output command or function has failed."""


class OutputReader:
    """Counts the input's tokens in the output. `failure` says why the latest `read` has failed."""

    def __init__(self, brokers: ClusterBrokers, ledger: Ledger, writer: InputWriter, options: ChaosOptions) -> None:
        self.failure: str | None = None
        self._brokers, self._ledger, self._writer, self._options = brokers, ledger, writer, options
        self._counts, self._may_hide_repeats = Counter[bytes](), False

    def inputs_with(self, copies_min: int) -> list[tokens.Input]:
        """Return the acknowledged inputs that the latest `read` has found at least this often."""
        return [each for each in self._writer.acknowledged if self._counts[each.token] >= copies_min]

    @property
    def is_complete(self) -> bool:
        """Whether the latest `read` has found every acknowledged input."""
        return len(self.inputs_with(1)) == len(self._writer.acknowledged) > 0

    def read(self) -> None:
        """Read the whole output anew."""
        options = self._options
        if options.output is not None:
            items = _returned(options.output)
        elif options.output_command is not None:
            items = _printed(options.output_command)
        else:
            items = self._records(options.output_topic or "")
        try:
            self._counts, self._may_hide_repeats = self._writer.tokens.count(items)
            self.failure = None
        except PykraftError as error:
            self._counts, self.failure = Counter(), f"the output could not be read: {error}"

    def _records(self, topic: str) -> Iterator[bytes]:
        for each in cluster_records.read(self._brokers, topic, cluster_records.LEADERS_TIMEOUT_S):
            headers = (part for name, value in each.headers for part in (name.encode(errors="replace"), value))
            yield b" ".join(filter(None, (each.key, each.value, *headers)))

    def evidence(self, *, has_caught_up: bool) -> Iterator[Evidence | Doubt]:
        """Yield the verdict on the latest `read`. Before it has caught up, an application owes only the inputs whose
        offsets it has committed."""
        writer, ledger = self._writer, self._ledger
        if self.failure or not self._counts:
            reason = f"none of the {len(writer.acknowledged):,} input tokens arrived in the output"
            yield Doubt(OUTPUT_KINDS, self.failure or reason, voids_run=True)
            return
        if self._options.exactly_once:
            yield from tokens.repeated(writer.topic, self.inputs_with(2), ledger.restarts)
            if self._may_hide_repeats:
                reason = "a line or record of the output has several tokens, and one twice: give each result its own"
                yield Doubt(("repeated",), reason, voids_run="repeated" not in self._options.allowed)
        else:
            yield Doubt(("repeated",), "exactly once was not required")
        if self._brokers.call(ledger.has_dropped, self._options.output_topic):
            reason = "records of the output topic were deleted or compacted"
            yield Doubt(("repeated",) if self.is_complete else OUTPUT_KINDS, reason, voids_run=not self.is_complete)
        elif not self.is_complete:
            yield from self._missing(has_caught_up=has_caught_up)

    def _missing(self, *, has_caught_up: bool) -> Iterator[Evidence | Doubt]:
        writer, committed = self._writer, self._ledger.consumers.committed_offsets()
        absent = [each for each in writer.acknowledged if not self._counts[each.token]]
        try:
            kept = writer.tokens.count(self._records(writer.topic)).copies
        except PykraftError:
            kept = Counter()
        if gone := sum(not kept[each.token] for each in absent):
            yield Doubt(("missing",), f"{gone:,} input record(s) without an output are gone from the input topic too")
        due = [e for e in absent if kept[e.token] and (has_caught_up or e.offset < committed.get(e.key, 0))]
        if not has_caught_up:
            yield Doubt(("missing",), "the application had not caught up with its input", voids_run=True)
        yield from tokens.missing(writer.topic, due, self.inputs_with(1), self._ledger.restarts)


def _returned(function: OutputFunction) -> Iterator[bytes]:
    """Yield the lines of a function's text, or its items. Raises OutputError."""
    try:
        result = function()
        for each in result.splitlines() if isinstance(result, str | bytes) else result:
            yield each if isinstance(each, bytes) else str(each).encode(errors="replace")
    except Exception as error:
        raise OutputError(f"the function failed with {error!r}") from error


def _printed(command: str) -> Iterator[bytes]:
    """Yield the lines that a shell command prints. Raises OutputError."""
    with tempfile.TemporaryFile(buffering=0) as output, tempfile.TemporaryFile(buffering=0) as errors:
        process = subprocess.Popen(
            command, shell=True, stdin=subprocess.DEVNULL, stdout=output, stderr=errors, start_new_session=True
        )

        def is_too_long() -> bool:
            return output.tell() + errors.tell() > COMMAND_BYTES_MAX

        try:
            has_ended = poll(lambda: process.poll() is not None or is_too_long(), COMMAND_S_MAX)
        finally:
            if process.poll() is None:
                signal_group(process.pid, signal.SIGKILL)
            code = process.wait()
        if not has_ended:
            raise OutputError(f"the command did not end within {COMMAND_S_MAX:g} s")
        if is_too_long():
            raise OutputError(f"the command printed more than {COMMAND_BYTES_MAX:,} bytes")
        if code:
            errors.seek(max(0, errors.tell() - ERROR_BYTES_SHOWN))
            said = errors.read().decode(errors="replace").strip().splitlines()[-1:]
            raise OutputError(": ".join([f"the command exited with code {code}", *said]))
        output.seek(0)
        yield from output.read().splitlines()
