"""A generated migration in virtual time, in which a broker starts and reads while the controller writes ZooKeeper."""

import json
from random import Random
from urllib.parse import unquote_plus

import trio

from pykraft.common.polling import async_poll
from pykraft.core.image.model import ZkMigrationState
from pykraft.zookeeper import jute
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.errors import ConnectionLossError, RequestTooLargeError
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort
from pykraft.zookeeper.port import JUTE_MAXBUFFER_BYTES, Create, Delete, SetData, failed_index, largest_path
from tests.core.migration.migrating_controller import DUAL_WRITE, Log, make, migrating_controller
from tests.support.situations import reached
from tests.with_kafka.oracle.unusual_metadata import escaped

from .broker import CONFIG_CHANGES, Broker, steps
from .metadata import FOREIGN_CHILD, Metadata, values_of_log

MANY = 520
"""A number of users and topics that exceeds one batch of reads and one ZooKeeper transaction."""
SMALL_REQUEST_BYTES = 16_000
LONG_CHROOT = "/kafka" * 40
SETTLE_S = 300


class SlowPort(FakeZooKeeperPort):
    """A fake ZooKeeper client that delays transactions, drops some at random and limits their size.

    It passes each applied transaction to `Story.check_transaction`.
    """

    def __init__(self, story):
        super().__init__(story.zookeeper, False, frozenset(), story.request_bytes_max, 10)
        self.session.chroot = story.chroot
        self._story, self._rng = story, story.new_rng()
        story.zookeeper.open(self)

    async def multi(self, ops):
        size = len(jute.encode_multi(ops, jute.Chroot(self.session.chroot), lambda path: WORLD_ALL))
        if size > self.request_bytes_max:
            raise RequestTooLargeError(size, self.request_bytes_max, largest_path(ops))
        await trio.sleep(self._rng.random() * self._story.lag_s)
        self._lose_sometimes()
        results = await super().multi(ops)
        if failed_index(results) is None:
            self._story.check_transaction(ops)
        self._lose_sometimes()
        return results

    def _lose_sometimes(self):
        if self._rng.random() < self._story.loss_rate:
            reached("a write fails")
            raise ConnectionLossError("the connection to ZooKeeper was lost with requests in flight")


class Story:
    """A random migration during which a model broker reads ZooKeeper. `findings` lists the problems detected."""

    def __init__(self, seed):
        self._rng = rng = Random(seed)
        self._metadata = Metadata(self.new_rng(), MANY if seed % 20 == 7 else rng.choice([3, 6, 6, 40]))
        self.request_bytes_max = rng.choice([JUTE_MAXBUFFER_BYTES, SMALL_REQUEST_BYTES])
        self.chroot = rng.choice(["", LONG_CHROOT])
        self.lag_s, self.loss_rate = rng.choice([0.01, 0.1, 0.5]), rng.choice([0, 0, 0.03])
        self._step_s = rng.choice([0.2, 1]) / len(self._metadata.users)
        self.zookeeper = FakeZooKeeper(now_ms=lambda: 1)
        make(self.zookeeper, znodes := self._metadata.znodes())
        self._foreign = [path for path in znodes if path.startswith("/config") and path.endswith(FOREIGN_CHILD)]
        self._broker = Broker(self.zookeeper, self._metadata.first_topic_ids)
        self._broker_scope, self._broker_pauses = trio.CancelScope(), trio.Event()
        self._log, self._values = Log(), {}
        self._topic_configs = set()
        """The (topic name, config) pairs that have existed in the metadata log at some point."""
        self._removed = set()
        """The users and client ids that have lost all their quotas and credentials at some point."""
        self.findings = []

    def new_rng(self):
        return Random(self._rng.getrandbits(64))

    async def run(self):
        terms = self._rng.randint(1, 3)
        async with trio.open_nursery() as self._nursery:
            for epoch in range(1, terms + 1):
                async with migrating_controller(SlowPort(self), log=self._log, epoch=epoch) as controller:
                    await self._lead(controller, is_first=epoch == 1)
                    if epoch == terms:
                        await self._settle(controller)
                        await self._check_at_rest(controller)
                reached("a new leader finds ZooKeeper behind", epoch < terms and controller.runner.is_writing)
            self._nursery.cancel_scope.cancel()

    # -- the controller and the operator -------------------------------------------------------------------------

    async def _lead(self, controller, *, is_first):
        rng, image = self._rng, controller.image
        controller.channels.on_send = lambda: self._broker.requests.append(_topic_ids(image))
        if is_first:
            self._restart_broker(delay_s=0)
            await self._broker_pauses.wait()
            await controller.register_brokers(0, 1)
            await controller.until(lambda: image.zk_migration_state is ZkMigrationState.MIGRATION, "the copy")
            self._note_values(image)
        for number in range(rng.randint(3, 12)):
            if rng.random() < (0.3 if number else 0.7):  # A later change or restart could hide a fault.
                await self._settle(controller)
            for records in filter(None, self._metadata.changes(image)):
                await controller.write(*records)
                self._note_values(image)
                await trio.sleep(rng.choice([0, 0, 0.05, 1]) * rng.random())
            if rng.random() < 0.15:
                self._restart_broker(delay_s=rng.random())
                self._broker.requests.append(_topic_ids(image))
            elif rng.random() < 0.3 and self._broker.is_serving:
                self._delete_spare_spelling()

    def _note_values(self, image):
        before, self._values = self._values, values_of_log(image)
        removed = {*map(_entity, before)} - {*map(_entity, self._values)}
        self._removed |= {subject for subject in removed if subject[0] in ("users", "clients")}
        self._topic_configs |= {
            (subject[1], frozenset(values.items()))
            for subject, values in self._values.items()
            if subject[0] == "topics"
        }

    def _delete_spare_spelling(self):
        """Delete at most one znode in /config/users that duplicates another under the user's unescaped name.

        Skip znodes that have children or that a config change notification still refers to.
        """
        nodes = self.zookeeper.tree.nodes
        announced = {
            json.loads(nodes[f"{CONFIG_CHANGES}/{n}"].data)["entity_path"] for n in nodes[CONFIG_CHANGES].children
        }
        for user in self._metadata.users:
            other, usual = nodes.get(f"/config/users/{user}"), nodes.get(f"/config/users/{escaped(user)}")
            is_spare = other and usual and other is not usual and other.data == usual.data and not other.children
            if is_spare and f"users/{user}" not in announced:
                reached("the operator deletes a spelling")
                self.zookeeper.delete(f"/config/users/{user}")
                return

    # -- the broker ----------------------------------------------------------------------------------------------

    def _restart_broker(self, *, delay_s):
        self._broker_scope.cancel()
        if self._rng.random() < 0.5:  # They were older than 15 minutes.
            for name in self.zookeeper.get_children(CONFIG_CHANGES):
                self.zookeeper.delete(f"{CONFIG_CHANGES}/{name}")
        self._broker, self._broker_scope = Broker(self.zookeeper, self._broker.logs), trio.CancelScope()
        self._nursery.start_soon(self._run_broker, self._broker, self._broker_scope, delay_s, self.new_rng())

    async def _run_broker(self, broker, scope, delay_s, rng):
        pauses_after = rng.choice(["users", "users", "clients", "topics", "brokers"])  # It lists these, and waits.

        async def run_thread(thread, rng, step_s):
            for done in steps(thread, lambda _action, names: rng.choice(names)):
                if done == ("list", pauses_after):
                    self._broker_pauses.set()
                    await trio.sleep(rng.random() * 10 * self.lag_s + 1)
                elif rng.random() < 0.25:
                    await trio.sleep(4 * rng.random() * step_s)

        async def repeat(new_thread, rng):
            while True:
                await run_thread(new_thread(), rng, self._step_s / 10)
                await trio.sleep(0.1 * rng.random())

        with scope:
            await trio.sleep(delay_s)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(repeat, broker.follow_notifications, Random(rng.random()))
                nursery.start_soon(repeat, broker.handle_requests, Random(rng.random()))
                await run_thread(broker.start(), rng, self._step_s)

    # -- the verdict ---------------------------------------------------------------------------------------------

    def check_transaction(self, ops):
        reached(
            "the controller writes during a broker's start", self._broker.is_listening and not self._broker.is_serving
        )
        reached("a transaction is full", len(ops) > 490)
        for op in ops:
            parts = op.path.split("/")[1:]
            if isinstance(op, Create | SetData) and parts[:2] == ["config", "topics"] and len(parts) == 3:
                values = json.loads(op.data)["config"]
                if (parts[2], frozenset(values.items())) not in self._topic_configs:
                    self.findings.append(f"{op.path} gets the config {values}, which the log has never had")
            if parts[:2] in (["config", "users"], ["config", "clients"]) and not _is_escaped(parts):
                reached("a spelling is deleted", isinstance(op, Delete))
                if isinstance(op, Create):
                    self.findings.append(f"the controller creates the spelling {op.path}")

    async def _settle(self, controller):
        """Wait until the controller and the broker are idle, then compare the broker's configs and ACLs with the log.

        On a timeout, record a finding and end the run.
        """

        async def has_settled():
            return controller.state is DUAL_WRITE and not controller.runner.is_writing and self._is_broker_idle()

        loss_rate, self.loss_rate = self.loss_rate, 0
        if await async_poll(has_settled, SETTLE_S, interval_s=0.5):
            self._compare("the broker", self._broker)
        else:
            self.findings.append(f"the writes never end: {controller.waiting()}")
            self._nursery.cancel_scope.cancel()
        self.loss_rate = loss_rate

    async def _check_at_rest(self, controller):
        self.findings += (f"a reconcile still finds {each}" for each in await controller.differences())
        self.findings += (f"{path} is deleted" for path in self._foreign if path not in self.zookeeper.tree.nodes)
        for _ in range(2):
            later = Broker(self.zookeeper, _topic_ids(controller.image))
            for _ in steps(later.start(), lambda _action, names: self._rng.choice(names)):
                pass
            self._compare("a broker that starts later", later)

    def _is_broker_idle(self):
        broker = self._broker
        return broker.is_serving and not broker.requests and next(broker.follow_notifications(), None) is None

    def _compare(self, who, broker):
        """Add a message to `findings` for each entity whose values on `broker` differ from the metadata log.

        Differences from two races are ignored. In one, a znode changed after the broker read it and before it applied
        it, which Kafka's controller cannot prevent either. In the other, an entity was removed and recreated while the
        broker was starting.
        """
        for subject in broker.applied.keys() | self._values.keys():
            applied, wanted = broker.applied.get(subject), self._values.get(subject, {})
            if (values := applied.values if applied else {}) == wanted:
                continue
            was_made_again = applied and applied.was_gone and _entity(subject) in self._removed
            if not (was_made_again or (applied and applied.was_outdated)):
                self.findings.append(f"{who} has {values} for {subject}, and the log has {wanted}")


def _topic_ids(image):
    return {name: topic.id for name, topic in image.topics_by_name.items()}


def _entity(subject):
    """Map ("credentials", name) to ("users", name), which is the same znode. Return other subjects unchanged."""
    return ("users", subject[1]) if subject[0] == "credentials" else subject


def _is_escaped(parts):
    return all(part == "<default>" or part == escaped(unquote_plus(part)) for part in parts)
