r"""Escapes control characters in output, so that untrusted text cannot manipulate the terminal.

A name in a log, a znode or a report can hold an escape sequence that recolours the screen, hides output or sets the
clipboard. Output to pipes is escaped too, since it usually ends up on a terminal. The escapes use JSON's syntax, such
as `\u001b`, so JSON output still parses to the same values.
"""

import errno
import io
import os
import re
import sys
import threading
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final, TextIO

# C0 controls except tab and line feed, DEL, C1 controls, and the characters that reverse the direction of text.
_CONTROL: Final = re.compile(rb"[\x00-\x08\x0b-\x1f\x7f]|\xc2[\x80-\x9f]|\xe2\x80[\xaa-\xae]|\xe2\x81[\xa6-\xa9]")
_BEGINS_NO_CONTROL: Final = bytes({*b"\t\n", *range(0x20, 0x100)} - {0x7F, 0xC2, 0xE2})
_DIRECTION_BLOCK: Final = re.compile(rb"\xe2[\x80\x81]")
"""Matches the first two UTF-8 bytes of bidirectional control characters, as a pre-check for the slower `_CONTROL`.

It is much faster because it starts with a literal. Checking only the first byte would also match arrow symbols.
"""


def escaped(data: bytes) -> bytes:
    """Return UTF-8 text with its control characters escaped. Tabs and line feeds stay."""
    beginnings = data.translate(None, _BEGINS_NO_CONTROL)
    if not beginnings or (not beginnings.strip(b"\xe2") and _DIRECTION_BLOCK.search(data) is None):
        return data
    return _CONTROL.sub(lambda found: b"\\u%04x" % ord(found[0].decode()), data)


def one_line(text: str) -> str:
    """Escape unprintable characters, including line feeds, so that the text cannot fake further lines of output."""
    if text.isprintable():
        return text
    return "".join(each if each.isprintable() else each.encode("unicode_escape").decode() for each in text)


class GuardedBytes(io.BufferedIOBase):
    """A binary stream wrapper that escapes control characters in UTF-8. Each write must consist of whole characters.

    Once the pipe or terminal is closed, output is discarded. If `needs_reader` is set, the error is raised instead.
    """

    def __init__(self, stream: Any) -> None:
        self.needs_reader = False
        self._stream = stream
        self._is_terminal = bool(stream.isatty())  # A terminal that has closed no longer says so.

    def write(self, data: Any) -> int:
        self._pass_on(self._stream.write, escaped(bytes(data)))
        return len(data)

    def flush(self) -> None:
        self._pass_on(self._stream.flush)

    def _pass_on(self, operation: Callable[..., object], *arguments: bytes) -> None:
        try:
            operation(*arguments)
        except OSError as error:
            has_no_reader = isinstance(error, BrokenPipeError) or (self._is_terminal and error.errno == errno.EIO)
            if self.needs_reader or not has_no_reader:
                raise
            with open(os.devnull, "wb") as nowhere:  # Python flushes the stream again when it exits.
                os.dup2(nowhere.fileno(), self._stream.fileno())

    def writable(self) -> bool:
        return True

    def isatty(self) -> bool:
        return bool(self._stream.isatty())

    def fileno(self) -> int:
        return int(self._stream.fileno())

    def __del__(self) -> None:
        """Do not flush: the stream belongs to the caller, who may have closed it."""


class _GuardedText(io.TextIOWrapper):
    def __init__(self, stream: io.TextIOWrapper) -> None:
        # Kafka's names are UTF-8 in every locale, and a file name can be any bytes.
        stream.reconfigure(encoding="utf-8", errors="backslashreplace")
        buffer: Any = GuardedBytes(stream.buffer)
        super().__init__(
            buffer,
            "utf-8",
            "backslashreplace",
            line_buffering=stream.line_buffering,
            write_through=stream.write_through,
        )
        self.unguarded = stream

    def __del__(self) -> None:
        """Do not flush: the stream belongs to the caller, who may have closed it."""


@contextmanager
def guarded_output() -> Iterator[None]:
    """Escape control characters in everything written to `sys.stdout`, `sys.stderr` and their `buffer`.

    The process's original streams keep escaping after the block, so that a final traceback is escaped too. Streams that
    the caller has substituted are restored.
    """
    guards = {
        name: _GuardedText(stream)
        for name in ("stdout", "stderr")
        if isinstance(stream := getattr(sys, name), io.TextIOWrapper) and not isinstance(stream, _GuardedText)
    }
    for name, guard in guards.items():
        setattr(sys, name, guard)
    if "stderr" in guards and guards["stderr"].unguarded is sys.__stderr__:
        _print_tracebacks_without_colours()
    try:
        yield
    finally:
        for name, guard in guards.items():
            if guard.unguarded not in (sys.__stdout__, sys.__stderr__):
                setattr(sys, name, guard.unguarded)
                with suppress(OSError):
                    guard.flush()


def _print_tracebacks_without_colours() -> None:
    """Replace Python's default hooks for uncaught exceptions, whose colours `guarded_output` would escape."""

    def in_thread(failure: threading.ExceptHookArgs) -> None:
        if failure.exc_type is not SystemExit:
            sys.stderr.write(f"Exception in thread {(failure.thread or threading.current_thread()).name}:\n")
            traceback.print_exception(failure.exc_value)

    def unraisable(failure: sys.UnraisableHookArgs) -> None:
        subject = "" if failure.object is None else f" {failure.object!r}"
        sys.stderr.write(f"{failure.err_msg or 'Exception ignored in'}:{subject}\n")
        traceback.print_exception(failure.exc_value)

    if sys.excepthook is sys.__excepthook__:
        sys.excepthook = traceback.print_exception
    if threading.excepthook is threading.__excepthook__:
        threading.excepthook = in_thread
    if sys.unraisablehook is sys.__unraisablehook__:
        sys.unraisablehook = unraisable


@contextmanager
def needing_a_reader(stream: TextIO) -> Iterator[None]:
    """Let writes to `stream` raise BrokenPipeError during the block if the pipe's reader has closed it.

    Outside the block, `guarded_output` suppresses that error on stdout and stderr.
    """
    guard = getattr(stream, "buffer", None)
    if not isinstance(guard, GuardedBytes):
        yield
        return
    guard.needs_reader = True
    try:
        yield
    finally:
        guard.needs_reader = False


def unguarded(stream: TextIO) -> TextIO:
    """Return the underlying stream that does not escape control characters, for ANSI sequences and exact output."""
    stream.flush()
    return stream.unguarded if isinstance(stream, _GuardedText) else stream


def show_status(stream: TextIO, text: str) -> None:
    """Replace the current line of a terminal. An empty text clears the line."""
    terminal = unguarded(stream)
    with suppress(OSError):  # The terminal may have closed.
        terminal.write(f"\r{one_line(text)}\x1b[K")
        terminal.flush()
