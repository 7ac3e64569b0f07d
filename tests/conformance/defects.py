"""Injects defects into a simulated broker, to check that the conformance cases detect them.

A case selects a defect by name with `pykraft.conformance.case.defect`, and triggers it when it runs.
"""

from contextlib import suppress

import trio
from msgspec.structs import replace

from pykraft.broker.apis.init_producer_id import ProducerIds
from pykraft.common.address import HostPort
from pykraft.conformance.broker.duties import WAIT_MS
from pykraft.conformance.broker.topic import produced
from pykraft.conformance.wire import framed
from pykraft.conformance.zk_broker.target import COMMANDS
from pykraft.gate import Gate, NoResponseError
from pykraft.journal.request import Request
from pykraft.lab.ports import is_open
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData


class Defect:
    """Injects a defect into a simulated broker by passing each of its requests to the method called `name`.

    `exits` is a callback that terminates the broker.
    """

    def __init__(self, name, quiet_s, exits):
        self.changes = 0
        self._apply, self._quiet_s, self._exits = getattr(self, name), quiet_s, exits
        self._wanted_shutdown = False
        self._assignments = []

    def begin_incarnation(self, broker, voters):
        self._broker, self._clients = broker, broker.serve_clients()
        self._voters = [HostPort.parse(each.partition("@")[2]) for each in voters.split(",")]
        self._was_unfenced = self._wants_fence = False
        self._late_s = []
        """The durations of the most recent consecutive heartbeats that each took at least `_quiet_s`."""

    async def __call__(self, message, /, deliver):
        return await self._apply(Request(message, 0), deliver)

    async def sends_missed_heartbeats(self, request, deliver):
        late_s = self._late_s
        response = await self._timed(request, deliver)
        if len(late_s) > 1 and not self._late_s:
            self.changes += 1
            missed = round(sum(late_s) / self._broker.heartbeat_interval_s)
            # Pipelined, so that it is a burst on a loaded machine too.
            with suppress(OSError, trio.BrokenResourceError):
                async with await trio.open_tcp_stream(*self._voters[-1]) as stream:
                    await stream.send_all(framed(request.sent.frame) * missed)
                    await stream.send_eof()
                    async for _ in stream:
                        pass
        return response

    async def exits_when_late(self, request, deliver):
        response = await self._timed(request, deliver)
        if len(self._late_s) > 1:
            self._exit("an exit after late responses")
        return response

    async def exits_when_throttled(self, request, deliver):
        request.answer = await deliver(request.sent)
        if request.api == "BrokerHeartbeat" and request.response.throttle_time_ms:
            self._exit("an exit after a ThrottleTimeMs")
        return request.answer

    async def fences_itself(self, request, deliver):
        if request.api != "BrokerHeartbeat":
            return await deliver(request.sent)
        if self._wants_fence:
            self.changes += 1
            request.message.want_fence = True
            return await deliver(replace(request.sent, frame=encode_request(request.header, request.message)))
        request.answer = await deliver(request.sent)
        if not request.errors:
            self._wants_fence = self._was_unfenced and request.response.is_fenced
            self._was_unfenced = not request.response.is_fenced
        return request.answer

    async def reads_once(self, request, deliver):
        # The proxy reassembles responses. So the read is on another connection, for a request that no case watches.
        if request.api == "BrokerRegistration":
            header = RequestHeaderData(request_api_key=ApiKey.DESCRIBE_CLUSTER)
            with suppress(OSError, trio.BrokenResourceError):
                async with await trio.open_tcp_stream(*self._voters[-1]) as stream:
                    await stream.send_all(framed(encode_request(header, DescribeClusterRequestData())))
                    if (data := await stream.receive_some()) and data != framed(data[4:]):
                        self._exit("an exit after a partial read")
        return await deliver(request.sent)

    async def needs_all_voters(self, request, deliver):
        if len(self._voters) > 1 and not all(is_open(each.port) for each in self._voters):
            self._exit("an exit after a voter refused the connection")
        return await deliver(request.sent)

    async def uses_any_block(self, request, deliver):
        if request.api == "AllocateProducerIds":
            self.changes += 1
            self._clients.listener.dispatcher._services.part(ProducerIds)._block_end = 0
        return await deliver(request.sent)

    async def loses_records(self, request, deliver):
        if request.api == "BrokerHeartbeat" and request.message.want_shut_down:
            self._wanted_shutdown = True
        elif request.api == "BrokerRegistration" and self._wanted_shutdown:
            self.changes += 1
            self._wanted_shutdown = False
            for key in list(self._clients.replicas.partitions):
                self._clients.replicas.remove(key)
        return await deliver(request.sent)

    async def keeps_leading(self, request, deliver):
        self._ignore_states(lambda replica, _: replica.is_leader)
        return await deliver(request.sent)

    async def keeps_leading_in_shutdown(self, request, deliver):
        """KAFKA-14296."""
        self._ignore_states(lambda *_: self._clients.lifecycle.is_shutting_down)
        return await deliver(request.sent)

    async def keeps_fetching(self, request, deliver):
        replicas = self._clients.replicas
        replicas._fetch_settings = replicas._fetch_settings._replace(wait_ms=5, idle_wait_ms=5, backoff_s_max=0.005)
        self._ignore_states(lambda replica, _: not replica.is_leader)
        return await deliver(request.sent)

    async def ignores_epochs_of_the_same_leader(self, request, deliver):
        self._ignore_states(lambda replica, state: replica.state.leader == state.leader)
        return await deliver(request.sent)

    async def leaves_producers_waiting(self, request, deliver):
        """KAFKA-9198: the removal of a replica does not end the Produce requests that wait for it."""

        def is_hosted(topic):
            return any(replica.topic == topic.name for replica in self._clients.replicas.partitions.values())

        self._clients.listener.gate = Gate(self)
        topics = list(filter(is_hosted, request.message.topic_data)) if request.api == "Produce" else []
        response = await deliver(request.sent)
        if not all(map(is_hosted, topics)):
            self.changes += 1
            await trio.sleep(request.message.timeout_ms / 1000)
        return response

    async def has_the_default_lag_limit(self, request, deliver):
        self._clients.replicas.lag_time_max_s = 30
        return await deliver(request.sent)

    async def waits_out_fetches(self, request, deliver):
        """A consumer's Fetch that may wait gets its response only when MaxWaitMs ends."""
        self._clients.listener.gate = Gate(self)
        if request.api == "Fetch" and request.message.max_wait_ms == WAIT_MS:
            await trio.sleep(WAIT_MS / 1000)
        return await deliver(request.sent)

    async def waits_out_fetches_and_acknowledges_waiting_producers(self, request, deliver):
        request.answer = await self.waits_out_fetches(request, deliver)
        if request.api != "Produce" or request.message.timeout_ms != WAIT_MS:
            return request.answer
        response = request.response
        produced(response).error_code = 0
        return encode_response(ApiKey.PRODUCE, request.version, request.header.correlation_id, response)

    async def garbles_responses_to_waiting_fetches(self, request, deliver):
        self._clients.listener.gate = Gate(self)
        response = await deliver(request.sent)
        return response[:6] if request.api == "Fetch" and request.message.max_wait_ms == WAIT_MS else response

    async def rejects_newer_broker_epochs(self, request, deliver):
        """KAFKA-9839."""
        if request.header.request_api_key in COMMANDS and request.message.broker_epoch > self._broker.epoch > 0:
            self.changes += 1
            request.message.broker_epoch = 0
            return await deliver(replace(request.sent, frame=encode_request(request.header, request.message)))
        return await deliver(request.sent)

    async def repeats_assignments(self, request, deliver):
        """KAFKA-17190: each AssignReplicasToDirs also has the replicas of earlier ones that have failed."""
        if request.api != "AssignReplicasToDirs":
            return await deliver(request.sent)
        self.changes += 1
        self._assignments += request.message.directories
        request.message.directories = self._assignments
        request.answer = await deliver(replace(request.sent, frame=encode_request(request.header, request.message)))
        if not request.errors:
            self._assignments = []
        return request.answer

    def _ignore_states(self, is_ignored):
        """Make the broker's replicas ignore each new leader epoch for which `is_ignored(replica, state)` holds."""
        replicas = self._clients.replicas

        def update(key, topic, state, *config):
            replica = replicas.partitions.get(key)
            if replica and 0 <= replica.state.leader_epoch < state.leader_epoch and is_ignored(replica, state):
                self.changes += 1
                return replica
            return type(replicas).update(replicas, key, topic, state, *config)

        replicas.update = update

    async def _timed(self, request, deliver):
        """Deliver a request and return its response, tracking consecutive slow heartbeats in `_late_s`.

        Heartbeats with WantFence are ignored.
        """
        begun_s = trio.current_time()
        response = await deliver(request.sent)
        if request.api == "BrokerHeartbeat" and not request.message.want_fence:
            duration_s = trio.current_time() - begun_s
            self._late_s = [*self._late_s, duration_s] if duration_s >= self._quiet_s else []
        return response

    def _exit(self, reason):
        self.changes += 1
        self._exits(reason)
        raise NoResponseError(closes=True)
