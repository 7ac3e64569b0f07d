"""Compares the metadata log with all of ZooKeeper, or with all that the ZooKeeper-mode brokers have been told."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

from pykraft.broker.broker import SimulatedBroker
from pykraft.conformance.case import FailedError, SkippedError, if_possible, require, setting_up
from pykraft.conformance.controller.migration.expectations import expect_none
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.toolkit.migration.comparison.znode_check.facts import (
    DUAL_WRITTEN,
    SENT,
    Aspect,
    Differences,
    Facts,
    Key,
    differences,
    of_log,
)
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper

_MAY_BE_STALE: Final = (Aspect.LIVE_BROKER, Aspect.LEADERSHIP, Aspect.SENT_ISR)
"""The kinds of metadata for which a broker may keep stale entries that the metadata log no longer has.

Kafka lists fenced brokers as live, and can leave a removed replica on a broker. See `fenced-broker-listed` and
`stray-replica` among the known differences from Kafka.
"""


class Mirror:
    """Checks that selected kinds of metadata in ZooKeeper, or at the brokers, match the metadata log.

    The differences in `excused` are ignored, because other cases check them.
    """

    def __init__(self, migration: MigrationRun, *aspects: Aspect, brokers: Sequence[SimulatedBroker] = ()) -> None:
        """Prepare to compare the kinds of metadata in `aspects` with the metadata log.

        Metadata that the controller sends to brokers is checked at `brokers`, by default at all of them.
        """
        self.excused: Differences = {}
        self._migration = migration
        self._aspects = aspects
        self._views = [migration.views[broker.broker_id] for broker in brokers or migration.brokers]
        self._is_of_brokers = any(aspect in SENT for aspect in aspects)
        self._compared: Facts = {}

    @classmethod
    async def from_now(cls, migration: MigrationRun, *aspects: Aspect) -> Mirror:
        """Return a Mirror that ignores current differences, so that no case is blamed for an earlier one's fault."""
        mirror = cls(migration, *aspects)
        await mirror.excuse()
        return mirror

    async def excuse(self) -> None:
        """Ignore the current differences from now on. An entry is compared again once it changes in the log."""
        self.excused |= await self.differences()

    async def _wanted(self) -> Facts:
        image = await self._migration.controller.image()
        if not self._is_of_brokers:
            return of_log(image, self._aspects)
        return {
            key: value for view in self._views for key, value in view.wanted(image).items() if key[0] in self._aspects
        }

    async def differences(self) -> Differences:
        """Return the current differences from the metadata log, except those in `excused`. Raises FailedError."""
        wanted = self._compared = await self._wanted()
        if self._is_of_brokers:
            found = {
                key: value
                for view in self._views
                for key, value in view.facts.items()
                if key[0] in self._aspects and (key in wanted or key[0] not in _MAY_BE_STALE)
            }
        else:
            found = await of_zookeeper(self._migration.znodes, self._aspects)
        excused = {key for key, (value, _) in self.excused.items() if wanted.get(key) == value}
        return {key: values for key, values in differences(wanted, found).items() if key not in excused}

    async def agrees(self, unless: Callable[[Key], bool] = lambda _: False) -> None:
        """Wait until ZooKeeper or the brokers match the log, except for keys that `unless` accepts.

        Raises FailedError.
        """

        async def remaining() -> Differences:
            return {key: values for key, values in (await self.differences()).items() if not unless(key)}

        left = await self._migration.poll(remaining, lambda found: not found)

        expect_none(left, "last" if self._is_of_brokers else "ZooKeeper's")

    async def follows(self, change: Awaitable[object], optional: str | None = None) -> None:
        """Make a metadata change, and wait until ZooKeeper or the brokers match the metadata log again.

        If the label `optional` is given, a failure to make the change is noted under that label instead of failing the
        case.
        """
        with if_possible(optional) if optional else setting_up("changing the metadata"):
            await change
            require(await self._wanted() != self._compared, "metadata log", "the change", "no change")
        await self.agrees()


async def note_reported(migration: MigrationRun) -> None:
    """Record which kinds of metadata differ after a failed step, so that later full comparisons ignore them."""
    with suppress(FailedError, SkippedError):
        for aspects in DUAL_WRITTEN, SENT:
            migration.reported |= {aspect for aspect, _ in await Mirror(migration, *aspects).differences()}
