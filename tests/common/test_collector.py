"""What has outlived a full collection or a load is not scanned again, but only in a process of pykraft's own."""

import gc
from unittest.mock import patch

import pytest

from pykraft.common import collector


@pytest.fixture
def freeze(monkeypatch):
    monkeypatch.setattr(collector, "_owns_process", True)
    with patch.object(gc, "freeze") as patched:
        yield patched


@pytest.mark.parametrize(
    ("phase", "generation", "survivors", "is_frozen"),
    [("stop", 2, 50_000, True), ("stop", 2, 49_999, False), ("stop", 1, 50_000, False), ("start", 2, 50_000, False)],
)
def test_many_survivors_of_a_full_collection_are_frozen(freeze, phase, generation, survivors, is_frozen):
    with patch.object(gc, "get_objects", lambda _: range(survivors)):
        collector.freeze_survivors(phase, {"generation": generation})
    assert freeze.called == is_frozen


@pytest.mark.parametrize(("count", "is_frozen"), [(10, False), (2 * collector.FROZEN_OBJECTS_MIN, True)])
def test_a_load_is_not_collected_and_a_large_one_is_frozen(freeze, count, is_frozen):
    with collector.paused():
        loaded = [[] for _ in range(count)]
        with collector.paused():
            loaded.append([])
        assert not gc.isenabled()
    assert gc.isenabled()
    assert freeze.called == is_frozen
