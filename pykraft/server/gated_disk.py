"""Routes the log's file operations through the fault injection gate, so that a test can delay or fail them."""

from collections.abc import Callable

import trio

from pykraft.core.log.disk import Disk, DiskOperation
from pykraft.gate import Gate


def gated_disk(gate: Gate) -> Disk:
    """Return a `Disk` that passes each operation through the fault injection `gate` while `gate.wants_disk`.

    It must be called from trio's worker threads.
    """

    def pass_gate(operation: DiskOperation, perform: Callable[[], None]) -> None:
        async def deliver(_operation: DiskOperation) -> None:
            await trio.to_thread.run_sync(perform)

        if gate.wants_disk:
            trio.from_thread.run(gate.pass_on, operation, deliver)
        else:
            perform()

    return pass_gate
