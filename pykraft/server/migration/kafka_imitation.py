"""Reproduces or reports the known problems that Kafka's controller has with claiming and writing ZooKeeper.

`fenced_writes` calls this module wherever such a problem can occur. With `like_kafka`, the call fails as Kafka's
controller would, by raising ReproducedError. Otherwise it only reports the avoided problem, and has no effect on the
write.
"""

from collections.abc import Awaitable, Callable, Sequence

from pykraft.core.controller.migration_differences import Difference, DifferencePolicy, ReproducedError
from pykraft.core.migration.operations import topic_with_leftover_config
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import Op


class KafkaImitation:
    """Reproduces or reports the failures that Kafka's controller would have when it claims or writes ZooKeeper.

    In some of them, Kafka loses track of the znode version of `/migration`, which every later write needs.
    """

    def __init__(self, differences: DifferencePolicy) -> None:
        self._differences = differences
        self._claimed_kraft_epoch: int | None = None
        """The KRaft epoch in which this node last tried to claim the controller role in ZooKeeper."""
        self._lacks_claim_response = False
        self._stored_version: int | None = None
        """The znode version that `/migration` gets if the unacknowledged transaction succeeds, or None."""
        self._version_lost_by: tuple[Difference, str] | None = None
        """The reproduced Kafka problem, as (difference, subject), that made the version of `/migration` unknown.

        It makes writes fail until this node claims the controller role again.
        """

    def ignores_rollback(self) -> bool:
        """Return whether to claim the controller role in ZooKeeper even after a rollback, as Kafka does."""
        return self._differences.as_kafka(Difference.ROLLED_BACK, "a migration that was rolled back")

    def fails_on_empty_migration(self) -> bool:
        """Return whether to fail on a `/migration` without data, instead of giving it its initial content."""
        return self._differences.as_kafka(Difference.EMPTY_MIGRATION, "a /migration without data")

    def ignores_later_epoch(self) -> bool:
        """Return whether to overwrite a `/migration` that a controller of a later epoch has written."""
        return self._differences.as_kafka(Difference.LEFTOVER_MIGRATION)

    def skips_write(self, ops: Sequence[Op]) -> bool:
        """Return whether to skip a write that would only update `/migration` while that znode's version is unknown.

        The write would fail, and Kafka's controller does not make it when it syncs ZooKeeper.
        """
        return self._version_lost_by is not None and not ops

    def require_version(self) -> None:
        """With `like_kafka`, raise ReproducedError if Kafka would have lost track of the version of `/migration`."""
        if self._version_lost_by is not None:
            raise ReproducedError(*self._version_lost_by)

    def on_claim_sent(self, kraft_epoch: int) -> None:
        """Record a new claim of ZooKeeper's controller role, and forget the failures under the previous one."""
        self._claimed_kraft_epoch = kraft_epoch
        self._lacks_claim_response = True
        self._version_lost_by = None
        self._stored_version = None

    def on_claim_found(self, kraft_epoch: int) -> None:
        """Reproduce or report Kafka's problems with a `/controller` znode that already has this node's id and epoch.

        With `like_kafka`, raises ReproducedError if the znode is left from an earlier migration attempt, if the
        response to the claim was lost, or if the version of `/migration` is unknown.
        """
        if self._claimed_kraft_epoch != kraft_epoch:
            self._differences.fail_as_kafka(Difference.LEFTOVER_CLAIM, "the /controller of an earlier attempt")
        elif self._lacks_claim_response:
            self._lose_version(Difference.LOST_RESPONSE, "a claim whose response was lost")
            self._lacks_claim_response = False
        elif self._version_lost_by is None:
            self._differences.on_avoided(Difference.INTERRUPTED_WRITE, "an interrupted claim")
        self.require_version()

    def on_transaction_sent(self, version: int, *, store: bool) -> None:
        """Record that a transaction was sent with `/migration` at `version`.

        With `store`, the transaction increments the version.
        """
        self._stored_version = version + 1 if store else None

    def on_response(self) -> None:
        """Note that the outcome of the last transaction is known."""
        self._lacks_claim_response = False
        self._stored_version = None

    def on_version_read(self, version: int) -> None:
        """Detect from the `version` of `/migration` that a write succeeded although its response was lost.

        Kafka's controller sends that write again, with the old version. With `like_kafka`, raises ReproducedError.
        """
        is_applied, self._stored_version = version == self._stored_version, None
        if is_applied:
            self._lose_version(Difference.LOST_RESPONSE, "a write whose response was lost")

    def on_migration_changed(self) -> None:
        """Report that another client wrote or deleted `/migration`. With `like_kafka`, raise ReproducedError."""
        self._lose_version(Difference.CHANGED_MIGRATION, "a /migration that another client has changed")

    async def before_repair(
        self, ops: Sequence[Op], existing: set[str], run: Callable[[Sequence[Op]], Awaitable[object]]
    ) -> None:
        """Reproduce or report Kafka's failure to create a topic whose config znode already exists.

        Kafka creates the topic's other znodes, and fails before it records the version of `/migration`. If `ops` create
        such a topic and `like_kafka` is set, this method creates those znodes through `run`, and raises
        ReproducedError.
        """
        name = topic_with_leftover_config(ops, existing)
        if name is None:
            return
        if self._differences.as_kafka(Difference.LEFTOVER_CONFIG):
            prefix = f"{paths.topic(name)}/"
            await run([op for op in ops if f"{op.path}/".startswith(prefix) and op.path not in existing])
        self._lose_version(Difference.LEFTOVER_CONFIG, f"the config of topic {name}")

    def _lose_version(self, difference: Difference, subject: str) -> None:
        """Reproduce or report a problem in which Kafka's controller loses track of the version of `/migration`.

        Reproducing it raises ReproducedError, for this write and for later ones until the controller role is claimed
        again.
        """
        if self._differences.as_kafka(difference, subject):
            self._version_lost_by = difference, subject
            self.require_version()
