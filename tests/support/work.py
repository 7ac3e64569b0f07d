"""Counts work, so that a test of a cost does not depend on the speed of the machine."""

import sys
import threading
from collections import Counter


def steps_of(work):
    """Return the number of calls, lines and turns of loops that `work` runs in this thread."""
    count, earlier = 0, sys.gettrace()

    def note(frame, event, argument):
        nonlocal count
        count += 1
        return note

    sys.settrace(note)
    try:
        work()
    finally:
        sys.settrace(earlier)
    return count


def calls_by_thread(monkeypatch, owner, name):
    """Return a Counter that from now on counts the calls of a function or method, by the class of their thread."""
    calls, function = Counter(), getattr(owner, name)

    def counted(*args, **kwargs):
        calls[type(threading.current_thread())] += 1
        return function(*args, **kwargs)

    monkeypatch.setattr(owner, name, counted)
    return calls
