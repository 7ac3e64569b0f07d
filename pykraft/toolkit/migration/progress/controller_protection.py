"""Asks the active controller whether it keeps out the clients that the cluster has kept out, for the status."""

from collections.abc import Collection

from msgspec.structs import replace

from pykraft.client.authorizers import any_has_authorizer, endpoints_of, has_authorizer
from pykraft.client.quorum import NodeClient
from pykraft.client.zk_reader import broker_registrations, has_acl_znodes
from pykraft.common.address import HostPort
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.configs.effective import ConfigSource
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.core.migration.protection import AUTHORIZER, POSSIBLE_AUTHORIZER, SET_ACL, MissingSetting, missing_settings
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, blocker, blockers, warning
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S, LeadersLog
from pykraft.toolkit.migration.progress.status import StatusFacts, has_wrong_zookeeper
from pykraft.toolkit.migration.settings.controller_settings import PROTECTION_CODES
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import is_protected
from pykraft.zookeeper.ops import protection_of_brokers
from pykraft.zookeeper.port import ReadError, ZooKeeperPort


async def with_protection_checked(
    facts: StatusFacts, log: LeadersLog, port: ZooKeeperPort | None, acceptances: Acceptances
) -> StatusFacts:
    """Return `facts` with a finding for each protecting setting that the active controller lacks.

    Raises NodeRequestError, ZooKeeperError.
    """
    is_copied = facts.image.zk_migration_state is ZkMigrationState.MIGRATION
    is_before_copy = facts.image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
    if not (is_copied or is_before_copy) or has_wrong_zookeeper(facts):
        return facts
    brokers_have_one = await _brokers_have_authorizer(facts, log, port)
    missing = missing_settings(
        (),
        has_authorizer=brokers_have_one if is_copied else bool(brokers_have_one),
        has_acl_znodes=bool(facts.image.acls) or (port is not None and await has_acl_znodes(port)),
        has_protected_znodes=port is not None and await protection_of_brokers(port) is not None,
    )
    if not missing:
        return facts
    async with log.search.connected(CONTROLLER_TIMEOUT_S) as (node, quorum):
        given = await _described_keys(node, quorum.leader_id)
        if given is None:
            given = await _evident_keys(node, port)
    found = acceptances.apply(_finding(each) for each in missing if each.key not in given)
    if is_copied:
        return replace(facts, hazards=[*found, *facts.hazards])
    reasons = [f"{each.subject} {each.problem}; {each.remedy} (id: {each.id})" for each in blockers(found)]
    return replace(facts, copy_failure=". In addition, ".join(filter(None, [*reasons, facts.copy_failure])) or None)


def _finding(missing: MissingSetting) -> Finding:
    """Brokers that cannot be asked are only a warning, since this host may lack a login that the controller has."""
    if missing is POSSIBLE_AUTHORIZER:
        return warning(
            Code.NOT_COMPARED,
            "authorizer",
            "of the brokers is unknown, as none of them could be asked, and the active controller has none",
            "give --command-config a login for the brokers, or check that their files have no authorizer.class.name",
        )
    return blocker(PROTECTION_CODES[missing.key], "the active controller", missing.problem, missing.remedy)


async def _brokers_have_authorizer(facts: StatusFacts, log: LeadersLog, port: ZooKeeperPort | None) -> bool | None:
    """Return whether a running broker, in any mode, shows an authorizer, or None if all were asked in vain."""
    endpoints = [] if port is None else [*endpoints_of(await broker_registrations(port))]
    endpoints += (
        (str(HostPort(each.host, each.port)), SecurityProtocol(each.security_protocol).name)
        for broker in facts.image.brokers.values()
        if not (broker.fenced or broker.is_migrating_zk_broker)
        for each in broker.listeners
    )
    return await any_has_authorizer(endpoints, log.security)


async def _described_keys(node: NodeClient, node_id: int) -> Collection[str] | None:
    """Return those of the two keys that the controller's file sets, or None if the controller does not tell."""
    if not node.supports(ApiKey.DESCRIBE_CONFIGS, 4):
        return None
    resource = DescribeConfigsResource(ResourceType.BROKER, str(node_id), [AUTHORIZER.key, SET_ACL.key])
    results = (await node.ask(DescribeConfigsRequestData([resource]), DescribeConfigsResponseData)).results
    if not results or results[0].error_code:
        return None
    return {each.name for each in results[0].configs if each.config_source != ConfigSource.DEFAULT_CONFIG}


async def _evident_keys(node: NodeClient, port: ZooKeeperPort | None) -> Collection[str]:
    """Return the keys that a controller must have, judging by its response to DescribeAcls and by /migration."""
    keys = set()
    if await has_authorizer(node) is not False:
        keys.add(AUTHORIZER.key)
    if port is not None:
        (acls,) = await port.read_acls([paths.MIGRATION])
        if isinstance(acls, ReadError) or is_protected(acls):
            keys.add(SET_ACL.key)
    return keys
