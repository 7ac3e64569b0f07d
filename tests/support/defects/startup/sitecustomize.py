"""Appends each internal error (defect) that pykraft catches and logs to the file in $CAUGHT_DEFECTS_FILE.

The tests put this directory on PYTHONPATH, so Python imports the module at the start of each subprocess. It wraps the
methods of loggers, because a handler would get nothing from a command that has raised the log level.
"""

import logging
import os
import sys
import traceback
from contextlib import suppress

VARIABLE = "CAUGHT_DEFECTS_FILE"
SEPARATOR = "\0"
PROGRAMMING_ERRORS = (ArithmeticError, AssertionError, AttributeError, LookupError, NameError, TypeError)


def environment_for(path):
    """Return the environment variables that make a subprocess append its caught internal errors to `path`."""
    directory = __file__.rpartition(os.sep)[0]  # pathlib would slow down the start of each subprocess.
    python_path = filter(None, [directory, os.environ.get("PYTHONPATH")])
    return {VARIABLE: str(path), "PYTHONPATH": os.pathsep.join(python_path)}


def defect_behind(exc_info):
    """Return the exception that makes a logging call count as an internal error of pykraft, or None.

    With `exc_info`, that is the exception being logged. Otherwise it is an unexpected exception of a type in
    PROGRAMMING_ERRORS that pykraft's code is handling at the time.
    """
    if isinstance(exc_info, BaseException):
        return exc_info
    error = sys.exception()
    if exc_info or error is None:
        return error
    if error.__traceback__ and not error.__traceback__.tb_frame.f_globals.get("__name__", "").startswith("pykraft."):
        return None  # A node logs while the test itself handles an error.
    from pykraft.errors import is_expected, root_causes

    for cause in root_causes(error):
        if isinstance(cause, PROGRAMMING_ERRORS) and not is_expected(cause):
            return cause
    return None


def recording(log_method):
    def record_and_log(logger, msg, *args, stacklevel=1, **options):
        if logger.name.startswith("pykraft.") and (error := defect_behind(options.get("exc_info"))) is not None:
            text = f"{logger.name}: {msg % args if args else msg}\n{''.join(traceback.format_exception(error))}"
            path = os.environ.get(VARIABLE, os.devnull)
            with suppress(OSError), open(path, "ab", buffering=0) as file:  # The test run may have ended.
                file.write((text.replace(SEPARATOR, "") + SEPARATOR).encode(errors="replace"))
        log_method(logger, msg, *args, stacklevel=stacklevel + 1, **options)

    return record_and_log


if logging.Logger.error.__module__ == "logging":  # A pytest below pytest imports this file under two names.
    for level in ("debug", "warning", "error", "critical"):
        setattr(logging.Logger, level, recording(getattr(logging.Logger, level)))
