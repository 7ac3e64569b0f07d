"""The leadership checks for appending and acknowledging records, shared by the server and the simulator."""

from collections.abc import Awaitable, Callable

from pykraft.core.raft.node import RaftNode
from pykraft.server.writer import LeadershipLostError


def require_leader(quorum: RaftNode, epoch: int) -> None:
    """Raise LeadershipLostError unless the node leads `epoch`."""
    if not quorum.leads_epoch(epoch):
        raise LeadershipLostError(f"this node does not lead epoch {epoch} any more")


async def wait_committed(
    quorum: RaftNode, epoch: int, end_offset: int, wait_progress: Callable[[], Awaitable[None]]
) -> None:
    """Wait until the records of `epoch` before `end_offset` are committed. Raises LeadershipLostError.

    The high watermark of a later epoch proves nothing: another leader may have committed other records there.
    """
    require_leader(quorum, epoch)
    while (quorum.high_watermark or 0) < end_offset:
        await wait_progress()
        require_leader(quorum, epoch)
