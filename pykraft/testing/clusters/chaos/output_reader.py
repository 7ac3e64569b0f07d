"""Reads the output of a chaos run's application."""

import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from pykraft.chaos.input_and_output import ReadOutput, WrittenInput
from pykraft.common.polling import poll
from pykraft.errors import PykraftError
from pykraft.testing.clusters import cluster_records
from pykraft.testing.clusters.chaos.application import signal_group
from pykraft.testing.clusters.chaos.options import ChaosOptions, OutputFunction
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers

COMMAND_S_MAX: Final = 60.0
COMMAND_BYTES_MAX: Final = 256 * 1024 * 1024
ERROR_BYTES_SHOWN: Final = 300


class OutputError(PykraftError):
    """The user's command or function for reading the application's output has failed."""


class OutputReader:
    """Reads the application's output, and counts how often the unique token of each input record occurs in it.

    `output` has the result of the latest `read`.
    """

    def __init__(self, brokers: ClusterBrokers, written: WrittenInput, options: ChaosOptions) -> None:
        self.output = ReadOutput(written, options.output_topics)
        self._brokers = brokers
        self._options = options

    def read(self) -> None:
        """Read the whole output anew."""
        options = self._options
        if options.output is not None:
            sources = [_returned(options.output)]
        elif options.output_command is not None:
            sources = [_printed(options.output_command)]
        else:
            sources = [self._records(topic) for topic in options.output_topics]
        try:
            self.output.tally = self.output.input.tokens.count(*sources)
            self.output.failure = None
        except PykraftError as error:
            self.output.tally.copies.clear()
            self.output.failure = f"the output could not be read: {error}"

    def read_last(self) -> None:
        """Read the application's output for the last time, and look for the missing records in the input topic.

        The records that are not found there either are stored in `output.gone`.
        """
        self.read()
        if absent := {record.number for record in self.output.absent}:
            with suppress(PykraftError):
                absent -= self.output.input.tokens.count(self._records(self.output.input.topic)).copies.keys()
        self.output.gone = absent

    def _records(self, topic: str) -> Iterator[bytes]:
        for record in cluster_records.read_past_open_transactions(
            self._brokers, topic, cluster_records.LEADERS_TIMEOUT_S
        ):
            headers = (part for name, value in record.headers for part in (name.encode(errors="replace"), value))
            yield b" ".join(filter(None, (record.key, record.value, *headers)))


def _returned(function: OutputFunction) -> Iterator[bytes]:
    """Call the output function, and yield the lines or items that it returns. Raises OutputError."""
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
            last_error_line = errors.read().decode(errors="replace").strip().splitlines()[-1:]
            raise OutputError(": ".join([f"the command exited with code {code}", *last_error_line]))
        output.seek(0)
        yield from output.read().splitlines()
