"""Background heartbeats keep a case's brokers unfenced, and never override a heartbeat that the case sends."""

from functools import partial

import pytest
import trio

from pykraft.conformance.case import FailedError
from pykraft.conformance.controller.renewals import INTERVAL_S, Renewals
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData


class Target:
    """A stub controller that handles each heartbeat after a delay, and records its broker id and WantFence."""

    def __init__(self):
        self.handled, self.delay_s, self.error = [], 0, None
        self.renewals = Renewals(self.handle)

    async def handle(self, request, _=0):
        await trio.sleep(self.delay_s)
        self.handled.append((request.broker_id, request.want_fence))
        if self.error:
            raise self.error
        return BrokerHeartbeatResponseData(is_fenced=request.want_fence)

    async def heartbeat(self, broker_id, **wishes):
        request = BrokerHeartbeatRequestData(broker_id, **wishes)
        await self.renewals.watch(request, 0, partial(self.handle, request))


async def test_background_heartbeats_continue_after_errors_only_for_brokers_that_should_stay_unfenced(autojump_clock):
    target = Target()
    async with target.renewals.running():
        for broker_id in range(4):
            await target.heartbeat(broker_id)
        await target.heartbeat(1, want_fence=True)
        await target.heartbeat(2, want_shut_down=True)
        target.renewals.let_expire([3])
        target.handled, target.error = [], OSError()
        await trio.sleep(3.5 * INTERVAL_S)
    assert target.handled == [(0, False)] * 3


@pytest.mark.parametrize(("renewal_s", "own_s"), [(5, 0), (0, 5)])
async def test_no_background_heartbeat_is_handled_after_a_heartbeat_with_want_fence(autojump_clock, renewal_s, own_s):
    target = Target()
    async with target.renewals.running():
        await target.heartbeat(0)
        target.delay_s = renewal_s
        await trio.sleep(1.5 * INTERVAL_S)
        target.delay_s = own_s
        await target.heartbeat(0, want_fence=True)
        await trio.sleep(10)
    assert target.handled[-1] == (0, True)


async def test_a_case_failure_during_background_heartbeats_is_not_wrapped_in_an_exception_group():
    with pytest.raises(FailedError):
        async with Target().renewals.running():
            raise FailedError(1, 2)
