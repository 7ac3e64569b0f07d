"""Fixtures of the log's tests."""

import os
import resource
import sys
from collections.abc import Callable, Iterator

import pytest

from pykraft.core.log import metadata_log


@pytest.fixture
def file_size_limit(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[int], None]]:
    """Yield a function that limits the size of files that this process writes, to simulate a full disk."""
    # Otherwise a .pyc file cut off at the limit would stay and break every later run.
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    yield lambda size: resource.setrlimit(resource.RLIMIT_FSIZE, (size, before[1]))
    resource.setrlimit(resource.RLIMIT_FSIZE, before)


@pytest.fixture
def no_waiting_for_the_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    """Skips fsync, for modules that open hundreds of logs and kill no process, so that fsync has no visible effect."""
    monkeypatch.setattr(os, "fsync", lambda _: None)
    monkeypatch.setattr(metadata_log, "sync_data", lambda _: None)
