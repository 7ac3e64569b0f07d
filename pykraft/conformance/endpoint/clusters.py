"""The cluster under test, the pykraft clusters that it is compared with, and clients that clean up after use."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cached_property
from itertools import count
from threading import Lock

from pykraft.conformance.endpoint.clean_up import clean_up
from pykraft.conformance.endpoint.client import Client, Endpoint
from pykraft.conformance.endpoint.discovery import Target, new_prefix, reference
from pykraft.core.controller.releases import Release


class Clusters:
    """Holds the cluster under test, and starts pykraft's reference clusters on demand.

    `stack` stops them. Several threads may use this object.
    """

    def __init__(self, target: Target, release: Release | None, stack: ExitStack) -> None:
        self.target, self._chosen = target, release
        self.prefix = new_prefix()
        self.left: set[str] = set()
        """The kinds of things that could not be removed from the target."""
        self._stack, self._lock, self._numbers = stack, Lock(), count()
        self._references: dict[Release, Endpoint] = {}

    @cached_property
    def release(self) -> Release:
        """The Kafka release to compare with: the user's choice, or the release most similar to the target.

        Read this only after probing the target, because the value depends on the probes and is cached.
        """
        return self._chosen or self.target.nearest_release

    def reference(self, release: Release | None = None) -> Endpoint:
        """Return the reference cluster that imitates `release`, by default the run's. Starts it on first use."""
        release = release or self.release
        with self._lock:
            if release not in self._references:
                self._references[release] = self._stack.enter_context(reference(self.target, release))
            return self._references[release]

    @contextmanager
    def client(self, endpoint: Endpoint, prefix: str | None = None) -> Iterator[Client]:
        """Yield a client, and afterwards remove what it has created.

        The names of its topics and groups begin with `prefix`, by default a new one. All prefixes have the same length.
        """
        client = Client(endpoint, prefix or f"{self.prefix}{next(self._numbers):06x}-")
        try:
            yield client
        finally:
            left = clean_up(client)
            if endpoint is self.target.endpoint:
                self.left.update(left)
