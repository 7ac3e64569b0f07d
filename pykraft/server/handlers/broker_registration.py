"""BrokerRegistration (62): v0–4. A broker registers and gets its epoch.

- Every check in Kafka's order, see pykraft.core.controller.registration; the epoch is the offset of the record.
- Also served in PRE_MIGRATION.
- Needs CLUSTER_ACTION on the cluster.
- A request-level error sets the top-level code.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.registration import register_broker
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext


@handles(ApiKey.BROKER_REGISTRATION, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: BrokerRegistrationRequestData) -> BrokerRegistrationResponseData:
    services = context.services
    try:
        return await services.writer.write(
            lambda ctx: register_broker(ctx, request), name="registerBroker", runs_in_premigration=True
        )
    except ApiError as error:
        if services.refusals is not None and error.code is not ErrorCode.NOT_CONTROLLER:
            services.refusals.report(request.broker_id, context.requester.client_host, error.message)
        raise
