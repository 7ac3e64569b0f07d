"""A signal that tasks wait for instead of polling."""

import trio


class Wakeup:
    """A signal that wakes only the tasks already waiting. Do not `await` between checking a condition and `wait`."""

    def __init__(self) -> None:
        self._waiting = trio.lowlevel.ParkingLot()

    async def wait(self) -> None:
        """Wait for the next `notify`."""
        await self._waiting.park()

    def notify(self) -> None:
        """Wake all waiting tasks."""
        self._waiting.unpark_all()
