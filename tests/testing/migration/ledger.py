"""Admin clients that never pause, and the ledger of what a migrating cluster has acknowledged to them.

The ledger judges a procedure by what the brokers show afterwards. `messages` has the ledger of records,
offsets and transactions. Every name is used once, so a change whose outcome
is unknown only takes its own entry off the ledger.
"""

import itertools
import threading
from contextlib import contextmanager, suppress
from functools import cache
from random import Random

import trio

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.common.blocking import run_blocking
from pykraft.common.java.hashes import hash_code
from pykraft.common.polling import poll
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_user_scram_credentials_request as users
from pykraft.protocol.messages import create_acls_request as create_acls
from pykraft.protocol.messages import create_topics_request as create_topics
from pykraft.protocol.messages import delete_acls_request as delete_acls
from pykraft.protocol.messages import delete_topics_request as delete_topics
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.plans.node_properties import controller_addresses

REQUEST_S = 10
TOPIC, SET, DELETE, ANY, LITERAL, READ, DENY = 2, 0, 1, 1, 3, 3, 2
CONFIG, QUOTA = "retention.bytes", "producer_byte_rate"


def bucket(name, buckets):
    """Return where Java's HashMap puts a name."""
    code = hash_code(name) % 2**32
    return (code ^ code >> 16) % buckets


@cache
def first_user():
    """Return a name that Kafka's hash tables list before all other users of the ledger.

    While that user exists, no deletion meets Kafka's bug `replayed-log`, whose repair is the operator's.
    """
    return next(name for name in (f"first-{number}" for number in itertools.count()) if not bucket(name, 2**16))


def topic(name, exists):
    if exists:
        assignment = create_topics.CreatableReplicaAssignment(0, [1, 2])
        request = create_topics.CreateTopicsRequestData(
            [create_topics.CreatableTopic(name, -1, -1, [assignment])], 5000
        )
        return request, lambda response: response.topics[0].error_code
    request = delete_topics.DeleteTopicsRequestData(topics=[delete_topics.DeleteTopicState(name)], timeout_ms=5000)
    return request, lambda response: response.responses[0].error_code


def config(name, exists):
    change = configs.AlterableConfig(CONFIG, SET, "777777777") if exists else configs.AlterableConfig(CONFIG, DELETE)
    request = configs.IncrementalAlterConfigsRequestData([configs.AlterConfigsResource(TOPIC, name, [change])])
    return request, lambda response: response.responses[0].error_code


def acl(name, exists):
    entry = TOPIC, name, LITERAL, "User:eve", "*", READ, DENY
    if exists:
        return create_acls.CreateAclsRequestData([create_acls.AclCreation(*entry)]), lambda r: r.results[0].error_code

    def code(response):
        (result,) = response.filter_results
        return result.error_code or next((each.error_code for each in result.matching_acls), -1)

    return delete_acls.DeleteAclsRequestData([delete_acls.DeleteAclsFilter(*entry)]), code


def quota(name, exists):
    """The entity keeps a second quota, because Kafka's controller does not write the removal of the last one."""
    changes = [quotas.OpData(QUOTA, 1e6, not exists), quotas.OpData("consumer_byte_rate", 1e6, False)]
    request = quotas.AlterClientQuotasRequestData([quotas.EntryData([quotas.EntityData("client-id", name)], changes)])
    return request, lambda response: response.entries[0].error_code


def user(name, exists):
    request = users.AlterUserScramCredentialsRequestData()
    if exists:
        request.upsertions = [users.ScramCredentialUpsertion(name, 1, 4096, bytes(16), bytes(32))]
    else:
        request.deletions = [users.ScramCredentialDeletion(name, 1)]
    return request, lambda response: response.results[0].error_code


async def ask(address, request):
    async with connected(address, REQUEST_S) as node:
        return await node.ask(request, response_class(request.API_KEY))


async def shown_by(address):
    """Return the entries that a broker shows, as (kind, name)."""
    topics = [each.name for each in (await ask(address, MetadataRequestData(topics=None))).topics]
    wanted = [DescribeConfigsResource(TOPIC, name, [CONFIG]) for name in topics]
    described = (await ask(address, DescribeConfigsRequestData(wanted))).results if wanted else []
    acls = await ask(address, DescribeAclsRequestData(ANY, None, ANY, None, None, ANY, ANY))
    entities = (await ask(address, DescribeClientQuotasRequestData([], strict=False))).entries or []
    credentials = (await ask(address, DescribeUserScramCredentialsRequestData([]))).results
    return {
        *(("topic", name) for name in topics),
        *(("config", each.resource_name) for each in described if any(c.value == "777777777" for c in each.configs)),
        *(("acl", each.resource_name) for each in acls.resources if each.acls),
        *(("quota", each.entity[0].entity_name) for each in entities if any(v.key == QUOTA for v in each.values)),
        *(("user", each.user) for each in credentials if each.credential_infos),
    }


class Ledger:
    """The clients of the `KafkaMigration` `m`. `entries` tells for each (kind, name) whether it must exist."""

    def __init__(self, m, seed=0):
        self._brokers, self._rng, self._numbers = m.bootstrap_servers.split(","), Random(seed), itertools.count()
        nodes = stages_of(m).nodes
        self._controllers = lambda: controller_addresses(nodes.config(m.controllers.node_ids[0]))
        self.entries, self.acknowledged, self.producer_ids = {}, 0, []

    async def change(self, kind, name, exists=True):
        """Make a change through any broker, and return whether it was acknowledged."""
        self.entries.pop((kind.__name__, name), None)
        request, code_of = kind(name, exists)
        for address in self._rng.sample(self._brokers, len(self._brokers)):
            try:
                code = code_of(await ask(address, request))
            except NodeRequestError:  # If the change was made, the next broker acknowledges it again or rejects it.
                continue
            if code == ErrorCode.NONE:
                self.entries[kind.__name__, name] = exists
                self.acknowledged += 1
            if code != ErrorCode.NOT_CONTROLLER:
                return code == ErrorCode.NONE
        return False

    @contextmanager
    def changing(self, pause_s, *, with_producers=False):
        """Run the clients during a block. Each makes a change every `pause_s`, on average.

        Producer ids are taken in blocks from the KRaft controller and, `with_producers`, one by one from the brokers.
        """
        is_over = threading.Event()

        async def pause():
            await trio.sleep(self._rng.uniform(0, 2 * pause_s))

        async def repeat(turn):
            while not is_over.is_set():
                await turn(pause)

        async def run():
            turns = [self._topic, *(self._entity_of(kind) for kind in (acl, quota, user)), self._block_taker()]
            async with trio.open_nursery() as nursery:
                for turn in [*turns, *[self._producer] * with_producers]:
                    nursery.start_soon(repeat, turn)

        errors = []

        def main():
            try:
                trio.run(run)
            except BaseException as error:
                errors.append(error)

        assert poll(lambda: run_blocking(self.change, user, first_user()), 60)
        (thread := threading.Thread(target=main)).start()
        try:
            yield self
        finally:
            is_over.set()
            thread.join()
        if errors:
            raise errors[0]

    def lost(self, settle_s=30):
        """Return the acknowledged changes that some broker lacks for `settle_s`, and the ids that were given twice."""

        def wrong():
            shown = [run_blocking(shown_by, address) for address in self._brokers]
            entries = self.entries.items()
            return sorted((*key, exists) for key, exists in entries if any((key in each) != exists for each in shown))

        blocks = sorted(self.producer_ids, key=lambda each: each.start)
        twice = [("producer ids", later) for earlier, later in itertools.pairwise(blocks) if later.start < earlier.stop]
        return [*poll(wrong, settle_s, until=lambda found: not found, interval_s=0.2), *twice]

    async def _topic(self, pause):
        name = f"topic-{next(self._numbers)}"
        is_created = await self.change(topic, name)
        await pause()
        if is_created and self._rng.random() < 0.7:
            await self.change(topic, name, False)
        elif is_created and await self.change(config, name) and self._rng.random() < 0.5:
            await pause()
            await self.change(config, name, False)
        await pause()

    def _entity_of(self, kind):
        created = []

        async def turn(pause):
            if len(created) > 2 and self._rng.random() < 0.4:  # Old entries too, which a lost deletion brings back.
                await self.change(kind, created.pop(self._rng.randrange(len(created))), False)
            elif bucket(name := f"{kind.__name__}-{next(self._numbers)}", 16) and await self.change(kind, name):
                created.append(name)
            await pause()

        return turn

    def _block_taker(self):
        """Return a client that asks for blocks of producer ids as a broker does."""
        log = None

        async def turn(pause):
            nonlocal log
            await pause()
            log = log or LeadersLog(self._controllers())
            with suppress(NodeRequestError), trio.move_on_after(REQUEST_S):
                if (broker := (await log.image()).brokers.get(1)) is not None:
                    response = await ask(log.search.last_leader, AllocateProducerIdsRequestData(1, broker.epoch))
                    if not response.error_code:
                        start = response.producer_id_start
                        self.producer_ids.append(range(start, start + response.producer_id_len))

        return turn

    async def _producer(self, pause):
        with suppress(NodeRequestError):
            response = await ask(self._rng.choice(self._brokers), InitProducerIdRequestData(None, 60_000))
            if not response.error_code:
                self.producer_ids.append(range(response.producer_id, response.producer_id + 1))
        await pause()
