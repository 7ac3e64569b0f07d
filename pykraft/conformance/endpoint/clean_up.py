"""Ends the transactions that a test client began, and deletes its groups and topics, as far as the APIs allow."""

from contextlib import suppress
from functools import partial
from typing import Final

from pykraft.conformance.endpoint.allow_list import RefusedError
from pykraft.conformance.endpoint.client import Client
from pykraft.conformance.endpoint.connection import UnreachableError
from pykraft.conformance.endpoint.generator.defaults import JAVA
from pykraft.conformance.endpoint.messages import GROUP, GROUP_RESOURCE, TOPIC, ApiMessage, message_with
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey

K = ApiKey
_ABSENT: Final = frozenset({"UNKNOWN_TOPIC_OR_PARTITION", "INVALID_TOPIC_EXCEPTION", "GROUP_ID_NOT_FOUND"})
_TIMEOUT_MS: Final = 10_000
_DELETE: Final = 1


def clean_up(client: Client) -> set[str]:
    """Delete what a client has created, and close it.

    Return the kinds of resources that may remain, such as `topics`.
    """
    client.is_stoppable = False
    with suppress(UnreachableError):
        _close_fetch_sessions(client)
    left = set()
    for kind, remove in (
        ("open transactions", _end_transactions),
        ("groups", _remove_groups),
        ("topics", _remove_topics),
    ):
        try:
            if not remove(client):
                left.add(kind)
        except UnreachableError, RefusedError:
            left.add(kind)
    client.close()
    return left


def _close_fetch_sessions(client: Client) -> None:
    """Close the client's fetch sessions, because a broker's session cache is limited and other clients need it."""
    for connection in client.opened:
        for session_id, version in list(connection.fetch_sessions.items()):
            last = {**JAVA.values, "session_id": session_id, "session_epoch": -1}
            connection.exchange(message_with(K.FETCH, version, last), version)


def _is_gone(response: ApiMessage | None) -> bool:
    return response is not None and _ABSENT.issuperset(error_names(response))


def _end_transactions(client: Client) -> bool:
    """Abort the client's open transactions, and return whether all have ended.

    If EndTxn with the latest epoch fails, InitProducerId aborts the transaction instead.
    """
    have_ended = True
    for producer_id, (name, epoch) in list(client.allowed.producers.items()):
        if name is None or epoch < 0 or client.transaction_state(name).startswith(("Empty", "Complete")):
            continue
        ended = client.query(K.END_TXN, 4, transactional_id=name, producer_id=producer_id, producer_epoch=epoch)
        if not _is_gone(ended):
            ended = client.query(K.INIT_PRODUCER_ID, transactional_id=name, transaction_timeout_ms=_TIMEOUT_MS)
        have_ended &= _is_gone(ended) and client.wait("an abort", partial(_has_ended, client, name))
    return have_ended


def _has_ended(client: Client, name: str) -> bool:
    return not client.transaction_state(name).startswith(("Ongoing", "Prepare"))


def _remove_groups(client: Client) -> bool:
    for group_id in {group_id for key, group_id, _ in client.members if key == K.JOIN_GROUP}:
        members = getattr(client.describe(group_id), "members", ())
        client.members |= {(K.JOIN_GROUP, group_id, each.member_id) for each in members}
    for key, group_id, member_id in sorted(client.members):
        if key == K.JOIN_GROUP:
            client.query(K.LEAVE_GROUP, group_id=group_id, member_id=member_id, members=[{"member_id": member_id}])
        else:
            client.query(K.CONSUMER_GROUP_HEARTBEAT, group_id=group_id, member_id=member_id, member_epoch=-1)
    for group_id in sorted(client.allowed.configured_groups):
        configs = [{"name": "consumer.assignment.interval.ms", "config_operation": _DELETE}]
        resource = {"resource_type": GROUP_RESOURCE, "resource_name": group_id, "configs": configs}
        client.query(K.INCREMENTAL_ALTER_CONFIGS, resources=[resource])
    groups = sorted(client.allowed.touched[GROUP])
    return not groups or _is_gone(client.query(K.DELETE_GROUPS, groups_names=groups))


def _remove_topics(client: Client) -> bool:
    names = sorted(client.allowed.touched[TOPIC])
    topics = [{"name": each} for each in names]
    return not names or _is_gone(
        client.query(K.DELETE_TOPICS, topic_names=names, topics=topics, timeout_ms=_TIMEOUT_MS)
    )
