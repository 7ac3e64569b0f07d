"""Tests when pykraft calls `gc.freeze()` in its own process: after a full collection, or after loading many objects."""

import gc
import subprocess
import sys
from unittest.mock import patch

import pytest

from pykraft.common import collector


@pytest.fixture
def freeze(monkeypatch):
    monkeypatch.setattr(collector, "_owns_process", True)
    monkeypatch.setattr(collector, "_frozen_blocks", 1_000_000)
    callbacks, gc.callbacks[:] = gc.callbacks.copy(), []  # A command of an earlier test may have installed pykraft's.
    with patch.object(gc, "freeze") as patched:
        yield patched
    gc.callbacks[:] = callbacks


@pytest.mark.parametrize(
    ("phase", "generation", "survivors", "is_frozen"),
    [("stop", 2, 50_000, True), ("stop", 2, 49_999, False), ("stop", 1, 50_000, False), ("start", 2, 50_000, False)],
)
def test_gc_freeze_is_called_only_if_many_objects_survive_a_full_collection(
    freeze, phase, generation, survivors, is_frozen
):
    with patch.object(sys, "getallocatedblocks", lambda: 1_000_000 + survivors):
        collector.freeze_survivors(phase, {"generation": generation})
    assert freeze.called == is_frozen


COLLECTIONS_BESIDE_THREADS = """
import gc, threading, time
from pykraft.common import collector
from pykraft.server.event_loop import favour_event_loop

def build_tuples():
    while True:
        tuple(time.sleep(0.002) for _ in range(5))

collector.own_process()
favour_event_loop()
for _ in range(30):
    threading.Thread(target=build_tuples, daemon=True).start()
for _ in range(80):
    survivors = [[] for _ in range(19_000)]
    gc.collect()
"""


@pytest.mark.integration
def test_a_full_collection_does_not_break_a_tuple_that_another_thread_builds():
    ended = subprocess.run([sys.executable, "-c", COLLECTIONS_BESIDE_THREADS], capture_output=True, text=True)
    assert (ended.returncode, ended.stderr) == (0, "")


@pytest.mark.parametrize(("count", "is_frozen"), [(10, False), (2 * collector.FROZEN_OBJECTS_MIN, True)])
def test_the_paused_context_disables_gc_and_freezes_objects_only_if_many_were_created(freeze, count, is_frozen):
    with collector.paused():
        loaded = [[] for _ in range(count)]
        with collector.paused():
            loaded.append([])
        assert not gc.isenabled()
    assert gc.isenabled()
    assert freeze.called == is_frozen
