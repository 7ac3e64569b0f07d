"""Removes everything that a history can have created.

An election during the clean-up or between two histories is no failure. The suite waits up to the timeout for the next
active controller, and repeats the clean-up with it.
"""

from collections.abc import Collection, Iterator
from contextlib import suppress

from pykraft.conformance.case import FailedError
from pykraft.conformance.controller.histories.generator.access import PATTERNS_SINCE_VERSION, QUOTAS
from pykraft.conformance.controller.histories.generator.configs import VALUES
from pykraft.conformance.controller.histories.generator.history import History, Resources
from pykraft.conformance.controller.target import Controller
from pykraft.core.controller.acl_filters import ANY
from pykraft.core.controller.alter_configs import OpType
from pykraft.core.controller.scram import ScramMechanism
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages import incremental_alter_configs_request as incremental
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData


def _removals(own: Resources, sent_apis: Collection[int]) -> Iterator[Message]:
    """Yield the requests that remove a history's broker configs, ACLs, quotas and credentials, if it can have any."""
    if ApiKey.INCREMENTAL_ALTER_CONFIGS in sent_apis:
        deletions = [incremental.AlterableConfig(key, OpType.DELETE.value, None) for key in VALUES[ResourceType.BROKER]]
        resources = [incremental.AlterConfigsResource(*each, deletions) for each in own.broker_resources]
        yield incremental.IncrementalAlterConfigsRequestData(resources)
    elif ApiKey.ALTER_CONFIGS in sent_apis:
        yield legacy.AlterConfigsRequestData([legacy.AlterConfigsResource(*each, []) for each in own.broker_resources])
    if ApiKey.CREATE_ACLS in sent_apis:
        yield DeleteAclsRequestData([DeleteAclsFilter(ANY, name, ANY, None, None, ANY, ANY) for name in own.acl_names])
    if ApiKey.ALTER_CLIENT_QUOTAS in sent_apis:
        removals = [quotas.OpData(key, 0.0, True) for key in QUOTAS]
        entities = [[quotas.EntityData(*each) for each in entity] for entity in own.quota_entities]
        yield quotas.AlterClientQuotasRequestData([quotas.EntryData(each, removals) for each in entities])
    if ApiKey.ALTER_USER_SCRAM_CREDENTIALS in sent_apis:
        for mechanism in ScramMechanism:
            credentials = [scram.ScramCredentialDeletion(user, mechanism.value) for user in own.users]
            yield scram.AlterUserScramCredentialsRequestData(credentials)


async def remove_settings(history: History, sent_apis: Collection[int]) -> None:
    """Remove a history's settings in its last steps, which are judged, so that a lost removal is noticed."""
    image = history.image
    has_broker_configs = any(image.configs.get(each) for each in history.own.broker_resources)
    leftovers = {
        ApiKey.INCREMENTAL_ALTER_CONFIGS: has_broker_configs,
        ApiKey.ALTER_CONFIGS: has_broker_configs,
        ApiKey.CREATE_ACLS: bool(image.acls),
        ApiKey.ALTER_CLIENT_QUOTAS: bool(image.client_quotas),
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS: bool(image.scram),
    }
    for request in _removals(history.own, [api for api in leftovers if leftovers[api] and api in sent_apis]):
        versions = history.receiver.versions(request.API_KEY)
        if versions and (request.API_KEY != ApiKey.DELETE_ACLS or versions[-1] >= PATTERNS_SINCE_VERSION):
            await history.receiver.send(request, versions[-1])


async def clean_up(client: Controller, own: Resources, sent_apis: Collection[int]) -> None:
    """Remove the settings, then the client's brokers, and then the topics, without relying on responses or the log.

    Kafka 4.0 cannot unregister a broker that was an eligible leader of a deleted topic.
    """
    for request in _removals(own, sent_apis):
        if request.API_KEY != ApiKey.DELETE_ACLS or client.versions.latest_usable(request.API_KEY):
            client.send_at_end(request)
    with suppress(FailedError):  # The run fails later if the controller stays away.
        await client.remove_created(follows_elections=True)
    client.delete_at_end(*own.all_topics)
    with suppress(FailedError):
        await client.remove_created(follows_elections=True)
