"""Injects defects into a simulated broker, to check that the conformance cases detect them.

A case selects a defect by name with `pykraft.conformance.case.defect`, and triggers it when it runs.
"""

from __future__ import annotations

from contextlib import suppress

import trio
from msgspec.structs import replace

from pykraft.broker.apis.init_producer_id import ProducerIds
from pykraft.common.address import HostPort
from pykraft.conformance.wire import framed
from pykraft.gate import NoResponseError
from pykraft.journal.request import Request
from pykraft.lab.ports import is_open
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import encode_request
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
