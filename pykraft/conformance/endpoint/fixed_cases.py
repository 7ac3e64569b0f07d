"""The table of scripted ("fixed") endpoint cases.

Each acts as a client and checks rules directly, instead of comparing responses with the reference cluster's.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from pykraft.conformance.endpoint import (
    abilities,
    classic_group_cases,
    connection_cases,
    consumer_group_cases,
    fetch_cases,
)
from pykraft.conformance.endpoint.generator.defaults import JAVA, KAFKA_GO, LIBRDKAFKA, MetBy
from pykraft.conformance.endpoint.trial import Trial
from pykraft.protocol.api import ApiKey

K = ApiKey


class FixedCase(NamedTuple):
    """A scripted test, which runs only if the APIs in `needs` work.

    `stops` lists what a failure breaks, as pairs of a client library and an ability, such as storing records.
    """

    id: str
    subject: str
    run: Callable[[Trial], None]
    needs: Sequence[ApiKey] = ()
    stops: Sequence[tuple[str, str]] = ()
    met_by: MetBy = MetBy.DEFAULTS
    set_up: Sequence[ApiKey] = ()
    """Further APIs that the case needs, but does not test."""


_RECORDS: Final = (K.PRODUCE, K.FETCH)
_RECREATION: Final = (K.CREATE_TOPICS, K.DELETE_TOPICS)
_TRANSACTIONS: Final = (K.INIT_PRODUCER_ID, K.END_TXN)
_CLASSIC: Final = (K.JOIN_GROUP, K.SYNC_GROUP, K.HEARTBEAT, K.LEAVE_GROUP)
_KIP_848: Final = (K.CONSUMER_GROUP_HEARTBEAT,)
CASES: Final = (
    FixedCase("E-NET-00001", "Version negotiation by current clients", connection_cases.current_clients_negotiate),
    FixedCase(
        "E-NET-00002",
        "Version negotiation by a newer client",
        connection_cases.a_newer_client_negotiates,
        met_by=MetBy.OTHER_USES,
    ),
    FixedCase(
        "E-NET-00003", "Sending requests behind an open one", connection_cases.responses_keep_their_order, (K.FETCH,)
    ),
    FixedCase("E-NET-00004", "Having five writes in flight", connection_cases.writes_keep_their_order, (K.PRODUCE,)),
    FixedCase("E-NET-00005", "A frame that arrives in pieces", connection_cases.a_frame_may_come_in_pieces),
    FixedCase(
        "E-NET-00006",
        "A record as large as the target's limit",
        connection_cases.a_batch_may_reach_the_limit,
        _RECORDS,
        met_by=MetBy.OTHER_USES,
    ),
    FixedCase(
        "E-NET-00007",
        "A Fetch that waits until a write wakes it",
        fetch_cases.a_fetch_waits_until_a_write,
        _RECORDS,
        ((KAFKA_GO.name, abilities.SERVE_RECORDS),),
    ),
    FixedCase(
        "E-NET-00008",
        "A fetch session",
        fetch_cases.a_fetch_session_is_kept,
        _RECORDS,
        ((JAVA.name, abilities.SERVE_RECORDS),),
    ),
    FixedCase(
        "E-NET-00009",
        "Naming the leader to a client at another broker",
        connection_cases.a_new_leader_has_its_address,
        _RECORDS,
    ),
    FixedCase("E-NET-0000A", "Re-authentication (KIP-368)", connection_cases.a_session_can_be_renewed),
    FixedCase(
        "E-NET-0000B",
        "Authentication after SaslHandshake v0",
        connection_cases.the_first_handshake_version_works,
        met_by=MetBy.OLD_VERSIONS,
    ),
    FixedCase(
        "E-NET-0000C", "A request with a null client id", connection_cases.a_client_needs_no_id, met_by=MetBy.OTHER_USES
    ),
    FixedCase(
        "E-NET-0000D",
        "Adding, rewinding and removing partitions in a fetch session",
        fetch_cases.a_fetch_session_follows_the_assignment,
        _RECORDS,
    ),
    FixedCase(
        "E-NET-0000E",
        "Renewing and closing a fetch session",
        fetch_cases.a_fetch_session_rejects_stale_requests,
        (K.FETCH,),
    ),
    FixedCase(
        "E-NET-0000F",
        "A fetch session whose topic is deleted and created again",
        fetch_cases.a_fetch_session_notices_a_new_topic,
        _RECORDS,
        set_up=_RECREATION,
    ),
    FixedCase(
        "E-NET-00010",
        "A Fetch that waits for minBytes, but not with an error,",
        fetch_cases.a_fetch_waits_for_its_minimum_but_not_with_an_error,
        _RECORDS,
        met_by=MetBy.OTHER_USES,
    ),
    FixedCase(
        "E-NET-00011", "Sharing maxBytes between partitions", fetch_cases.the_byte_limit_starves_no_partition, _RECORDS
    ),
    FixedCase(
        "E-NET-00012",
        "A Fetch that waits until a transaction commits",
        fetch_cases.a_commit_wakes_a_fetch,
        _RECORDS,
        set_up=(*_TRANSACTIONS, K.ADD_PARTITIONS_TO_TXN),
    ),
    FixedCase(
        "E-GRP-00001",
        "Rebalancing a classic group of three members",
        classic_group_cases.three_members_rebalance,
        _CLASSIC,
    ),
    FixedCase(
        "E-CON-00001",
        "Giving each partition one owner while members join and leave",
        consumer_group_cases.each_partition_has_one_owner,
        _KIP_848,
        ((JAVA.name, abilities.RUN_KIP_848_GROUPS), (LIBRDKAFKA.name, abilities.RUN_KIP_848_GROUPS)),
    ),
    FixedCase(
        "E-CON-00002",
        "Assigning the partitions of topics that are created, grown and deleted",
        consumer_group_cases.the_assignment_follows_the_topics,
        _KIP_848,
        set_up=(*_RECREATION, K.CREATE_PARTITIONS),
    ),
    FixedCase(
        "E-CON-00003",
        "Recovering from a lost heartbeat response or from fencing",
        consumer_group_cases.a_member_recovers,
        _KIP_848,
    ),
    FixedCase(
        "E-CON-00004",
        "Keeping a static member's partitions through its restart",
        consumer_group_cases.a_static_member_keeps_its_partitions,
        _KIP_848,
        met_by=MetBy.OTHER_USES,
    ),
    FixedCase(
        "E-CON-00005",
        "Subscribing by a regular expression",
        consumer_group_cases.a_pattern_selects_topics,
        _KIP_848,
        met_by=MetBy.OTHER_USES,
    ),
    FixedCase(
        "E-CON-00006",
        "Fencing the commits of a partition's former owner",
        consumer_group_cases.only_the_owner_commits,
        (*_KIP_848, K.OFFSET_COMMIT),
    ),
    FixedCase(
        "E-CON-00007",
        "Fencing the transactional commits of a partition's former owner",
        consumer_group_cases.only_the_owner_commits_in_a_transaction,
        (*_KIP_848, K.TXN_OFFSET_COMMIT),
        set_up=(*_TRANSACTIONS, K.ADD_OFFSETS_TO_TXN),
        met_by=MetBy.OTHER_USES,
    ),
)
