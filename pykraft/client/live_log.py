"""Keeps a copy of the metadata log current with whichever controller leads the quorum.

The leader is found with Fetch, as observers find it, so ClusterAction is the only permission that is needed. One
request is in flight at a time, with a pause after each.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

import trio

from pykraft.client.log_copy import LogCopy
from pykraft.client.metadata_log import FetchError
from pykraft.client.quorum import NodeClient, NodeRequestError, RejectedError, connected_to_first, describe_controllers
from pykraft.common.blocking import run_blocking
from pykraft.core.log.errors import CorruptBatchError, CorruptLogError
from pykraft.protocol.errors import ErrorCode
from pykraft.security.client import ClientSecurity

RESPONSE_TIMEOUT_S: Final = 10.0
TRANSFER_TIMEOUT_S: Final = 300.0
"""The timeout of one fetch while the local copy is behind, which may include downloading a whole snapshot."""
LEADER_WAIT_S_MAX: Final = 20.0
"""How long to wait for a quorum leader while the local log copy is still catching up."""
PAUSE_S: Final = 0.1
"""The pause between fetches at the end of the log, since a leader with uncommitted records responds at once."""
SEARCH_PAUSE_S: Final = 0.5
SILENCE_S: Final = 10.0
"""How long the leader may commit nothing before the other controllers are tried.

Before Kafka 3.7, a leader that is cut off from the quorum does not resign.
"""
DESCRIBE_INTERVAL_S: Final = 30.0
"""How often the controllers' addresses are read again: one that is added later may become the leader."""
ADDRESSES_MAX: Final = 64
_ELECTION: Final = frozenset(
    {ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.UNKNOWN_LEADER_EPOCH}
)


class LeaderlessQuorumError(NodeRequestError):
    """Some controllers are reachable, but none of them is the quorum leader."""

    def __init__(self, reasons: str) -> None:
        super().__init__(
            f"{reasons}: name all controllers; without a leader, read the data directory of a controller or broker"
        )
        self.reasons = reasons


class LiveLog:
    """Fetches the metadata log into `copy` from the leader among `addresses`, each HOST:PORT.

    `leader` is the last leader's address. `on_trouble` is called with the reason when no leader is found, and with None
    when there is one again.
    """

    def __init__(
        self,
        addresses: Sequence[str],
        security: ClientSecurity | None,
        copy: LogCopy,
        on_trouble: Callable[[str | None], None] = lambda reason: None,
    ) -> None:
        self.copy, self.leader, self.on_trouble = copy, "", on_trouble
        self.failure: Exception | None = None
        """The error that ended the background thread of `following`, if any."""
        self._addresses, self._security = list(addresses), security
        self._has_trouble = False
        self._may_describe = True
        self._progress_at = 0.0
        self._changed = threading.Event()

    async def catch_up(self, progress: Callable[[int, int], None] = lambda done, total: None) -> None:
        """Fetch until the local copy has all committed records. Raises NodeRequestError, CopyError, LogError."""

        def is_done() -> bool:
            start = self.copy.start_offset
            progress(self.copy.end.offset - start, max(self.copy.high_watermark, self.copy.end.offset) - start)
            return self.copy.is_current

        self._progress_at = trio.current_time()
        while failures := await self._try_each(is_done):
            reasons = "; ".join(map(str, failures))
            if any(isinstance(each, RejectedError) for each in failures):
                raise RejectedError(
                    f"the controllers reject pykraft ({reasons}): reading the metadata log needs the operation"
                    " ClusterAction on the cluster; give --command-config the login of a principal that has it"
                )
            if not self.leader and not any(isinstance(each, _NoLeaderError) for each in failures):
                raise NodeRequestError(
                    f"no controller was reached ({reasons}): name the controllers' own listener, and give"
                    " --command-config if it has TLS or SASL"
                )
            if trio.current_time() - self._progress_at > LEADER_WAIT_S_MAX:
                raise LeaderlessQuorumError(f"no leader was found in {LEADER_WAIT_S_MAX:g} s ({reasons})")
            await self._search_later(reasons)

    @contextmanager
    def following(self, on_failure: Callable[[Exception], None] = lambda error: None) -> Iterator[None]:
        """Keep the local copy of the metadata log up to date in a background thread during the `with` block.

        If the quorum has no leader, the thread waits for one indefinitely.
        """
        scope, token, started = trio.CancelScope(), list[trio.lowlevel.TrioToken](), threading.Event()

        async def follow() -> None:
            token.append(trio.lowlevel.current_trio_token())
            started.set()
            with scope:
                while True:
                    await self._search_later("; ".join(map(str, await self._try_each(lambda: False))))

        def run() -> None:
            try:
                run_blocking(follow)
            except Exception as error:
                self.failure = error
                self._changed.set()
                on_failure(error)
            finally:
                started.set()

        thread = threading.Thread(target=run, name="pykraft-live-log", daemon=True)
        thread.start()
        try:
            yield
        finally:
            started.wait()
            with suppress(trio.RunFinishedError, IndexError):
                token[0].run_sync_soon(scope.cancel)
            thread.join()

    def wait(self) -> None:
        """Block until the local log copy has changed since the last call, or the `following` thread has failed.

        After a failure, the next call raises that thread's error.
        """
        if self.failure is not None and not self._changed.is_set():
            raise self.failure
        self._changed.wait()
        self._changed.clear()

    async def _search_later(self, reasons: str) -> None:
        if not self._has_trouble:
            self._has_trouble = True
            self.on_trouble(f"Waiting for a leader: {reasons}")
        await trio.sleep(SEARCH_PAUSE_S)

    async def _try_each(self, is_done: Callable[[], bool]) -> list[NodeRequestError]:
        """Fetch the log from one controller after another until `is_done()` is true.

        Returns an empty list on success, or each controller's error if none is the leader.
        """
        failures: dict[str, NodeRequestError] = {}
        while untried := [address for address in self._addresses if address not in failures]:
            search = connected_to_first(untried, lambda _: RESPONSE_TIMEOUT_S, self._security, self._describe, failures)
            async with search as found:
                if found is None:
                    break
                (node, _), progress_at = found, self._progress_at
                try:
                    with node.limited_to(RESPONSE_TIMEOUT_S):
                        if await self._read(node, is_done):
                            self._move_to_end(untried[: untried.index(node.address)])
                            return []
                    failures.clear()
                except NodeRequestError as error:
                    if self._progress_at != progress_at:
                        failures.clear()  # The others were tried before this one led.
                    failures[node.address] = error
            self._move_to_end(untried[: untried.index(node.address) + 1])
        return [*failures.values()]

    def _move_to_end(self, tried: Sequence[str]) -> None:
        self._addresses.sort(key=lambda address: address in tried)

    async def _read(self, node: NodeClient, is_done: Callable[[], bool]) -> bool:
        """Fetch from a node until `is_done`, and return True. Raises NodeRequestError.

        Returns False if the copy is current and the leader has committed nothing for SILENCE_S.
        """
        copy, since = self.copy, trio.current_time()
        epoch = copy.last_fetched_epoch  # Not that of another node: an isolated candidate's exceeds the leader's.
        describe_at = since + DESCRIBE_INTERVAL_S
        while True:
            if trio.current_time() >= describe_at:
                await self._describe(node)
                describe_at = trio.current_time() + DESCRIBE_INTERVAL_S
            before, began = copy.end, trio.current_time()
            node.extend_deadline(RESPONSE_TIMEOUT_S if copy.is_current else TRANSFER_TIMEOUT_S)
            try:
                await copy.advance(node, epoch)
            except FetchError as error:
                self._add(error.addresses)
                if error.error_code == ErrorCode.FENCED_LEADER_EPOCH and error.leader_epoch > epoch:
                    epoch = error.leader_epoch
                elif error.error_code != ErrorCode.SNAPSHOT_NOT_FOUND:
                    raise _failure(node.address, error) from error
                continue
            except (CorruptBatchError, CorruptLogError) as error:
                raise NodeRequestError(f"{node.address} sent corrupt data: {error}") from error
            now = trio.current_time()
            if copy.end != before or copy.is_current:
                self.leader, self._progress_at = node.address, now
                if self._has_trouble:
                    self._has_trouble = False
                    self.on_trouble(None)
            if copy.end != before:
                since = now
                self._changed.set()
            if is_done():
                return True
            if now - since > SILENCE_S:
                if copy.is_current:
                    return False
                raise _NoLeaderError(f"{node.address} leads, but no majority follows it")
            is_behind = copy.end != before and not copy.is_current
            await trio.sleep(min(now - began, 1.0) if is_behind else PAUSE_S)

    async def _describe(self, node: NodeClient) -> None:
        """Get the cluster id and the other controllers' addresses with DescribeCluster.

        Kafka requires the Alter permission for that. If it is denied, the request is not repeated.
        """
        found = await describe_controllers(node) if self._may_describe else None
        if found is None:
            return
        self._may_describe = found.error_code != ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        if not found.error_code and self.copy.cluster_id in (None, found.cluster_id):
            self.copy.cluster_id = found.cluster_id
            self._add(found.addresses)

    def _add(self, addresses: Sequence[str]) -> None:
        for address in addresses:
            if address not in self._addresses and len(self._addresses) < ADDRESSES_MAX:
                self._addresses.append(address)


class _NoLeaderError(NodeRequestError):
    """A controller responds, and does not lead the quorum."""


def _failure(address: str, error: FetchError) -> NodeRequestError:
    if error.error_code in _ELECTION:
        return _NoLeaderError(f"{address} is not the leader")
    if error.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        return RejectedError(f"{address} denies ClusterAction: {error}")
    if error.error_code in (ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
        return NodeRequestError(f"{address} is a broker, not a controller")
    return NodeRequestError(f"{address}: {error}")
