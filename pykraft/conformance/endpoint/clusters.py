"""The target and its references during a run, and clients of them that clean up after themselves."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import count
from threading import Lock

from pykraft.conformance.endpoint.clean_up import clean_up
from pykraft.conformance.endpoint.client import Client, Endpoint
from pykraft.conformance.endpoint.discovery import Target, new_prefix, reference
from pykraft.controller.releases import Release


class Clusters:
    """Starts each reference when it is first needed, and leaves its end to `stack`. Several threads may use it."""

    def __init__(self, target: Target, release: Release | None, stack: ExitStack) -> None:
        self.target, self._chosen = target, release
        self.prefix = new_prefix()
        self.left: set[str] = set()
        """The kinds of things that could not be removed from the target."""
        self._stack, self._lock, self._numbers = stack, Lock(), count()
        self._references: dict[Release, Endpoint] = {}

    @cached_property
    def release(self) -> Release:
        """The release of the reference. The nearest one depends on the probes of the target, so they come first."""
        return self._chosen or self.target.nearest_release

    def reference(self, release: Release | None = None) -> Endpoint:
        """Return pykraft's cluster as the run's release, or as another one."""
        release = release or self.release
        with self._lock:
            if release not in self._references:
                self._references[release] = self._stack.enter_context(reference(self.target, release))
            return self._references[release]

    @contextmanager
    def client(self, endpoint: Endpoint, prefix: str | None = None) -> Iterator[Client]:
        """Yield a client for an episode's prefix or a new one. All prefixes have the same length."""
        client = Client(endpoint, prefix or f"{self.prefix}{next(self._numbers):06x}-")
        try:
            yield client
        finally:
            left = clean_up(client)
            if endpoint is self.target.endpoint:
                self.left.update(left)
