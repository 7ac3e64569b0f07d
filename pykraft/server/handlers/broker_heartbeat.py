"""BrokerHeartbeat (63): v0–1, from release 4.3 on v0–2. A broker renews its session, asks to be fenced or to shut down,
reports lost and cordoned directories.

- Waits at most broker.heartbeat.interval.ms / 2 in the queue; then REQUEST_TIMED_OUT (7), but the session is
  renewed: a slow controller must not fence live brokers.
- Also served in PRE_MIGRATION.
- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.fencing import is_renewal, process_broker_heartbeat, renew_session
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.BROKER_HEARTBEAT, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: BrokerHeartbeatRequestData) -> BrokerHeartbeatResponseData:
    return await context.services.writer.write(
        lambda ctx: process_broker_heartbeat(ctx, request),
        name="processBrokerHeartbeat",
        runs_in_premigration=True,
        timeout_ms=context.services.config.broker_heartbeat_interval_ms // 2,
        on_timeout=lambda ctx: renew_session(ctx, request),
        inline_if=lambda ctx: is_renewal(ctx, request),
    )
