"""Records the completed requests of a chaos run, and the leaders' logs, in the run's `Ledger`."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from pykraft.broker.network.conditions import follower_of
from pykraft.broker.network.connection import Exchange
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.committed import count_committed
from pykraft.broker.storage.record_batch import records_of, split_batches
from pykraft.chaos.consumers import Bounds, Fetched
from pykraft.chaos.evidence import NO_RESPONSE
from pykraft.chaos.input_and_output import WrittenInput
from pykraft.chaos.ledger import Ledger, Occasion
from pykraft.chaos.markers import Contents, contents_of, transaction_of
from pykraft.chaos.producers import ProducerRequest
from pykraft.chaos.ranges import Ranges
from pykraft.chaos.redeliveries import Redeliveries
from pykraft.chaos.signal_trap import Moment
from pykraft.chaos.stages import Work
from pykraft.chaos.starts import Starts
from pykraft.chaos.writes import Attempt, BatchSequence, PartitionWrites
from pykraft.common import real_time
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import HEADER_SIZE, read_header
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.protocol.frame import decode_request, decode_request_header, decode_response
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription

ATTEMPTS_MAX: Final = 2_000_000
"""The limit on recorded Produce batches. Each takes about 600 bytes of memory, plus 16 per record."""
_GROUP_KEY: Final = 0
_TRANSACTION_KEY: Final = 1
_SESSION_S: Final = 45.0
"""Kafka's default session timeout for a member of a consumer group."""
_READ_COMMITTED: Final = 1
_OFFSET_MAX: Final = 2**63 - 1


class Recorder:
    """Records the client requests that the brokers complete during a chaos run. Times are seconds since 1970.

    All methods run in the brokers' thread. `leader_of` returns the current leader of a partition. `written` has the
    records that the run writes to the application's input topic, if there is one.
    """

    def __init__(
        self, leader_of: Callable[[TopicPartition], SimulatedPartition | None], written: WrittenInput | None = None
    ) -> None:
        self.ledger = Ledger()
        self.expects_consumer = False
        self.requests = Counter[str]()
        """The number of recorded client requests, by API name."""
        self.on_work: Callable[[Moment, str], None] = lambda moment, topic: None
        """Called when records are acknowledged, delivered or committed, before the client has the response."""
        self.session_s = 0.0
        self.transaction_s = 0.0
        """The longest transaction timeout that a client requested. `session_s` is the longest group session timeout."""
        self.heard_s: dict[str, float] = {}
        """Maps each connection's peer address, and each group member's id, to the time of its latest request."""
        self.first_records_s: dict[str, float] = {}
        """By peer address, the time at which a connection first produced or fetched."""
        self._input = written
        self._starts = Starts()
        self._redeliveries = Redeliveries()
        self._redeliveries_to_running = Redeliveries()
        """The redeliveries since the last restart at which no instance of the application kept running."""
        self._authenticated: set[tuple[int, str]] = set()
        self._incarnations: dict[tuple[int, str], int] = {}
        """By (broker id, peer address), the number of application restarts before a connection's latest request.

        A request without a response keeps the connection's previous number.
        """
        self._owned: dict[str, object] = {}
        """The owned partitions that each group member last reported in ConsumerGroupHeartbeat, by member id."""
        self._leader_of = leader_of
        self._begin_offsets: dict[TopicPartition, int] = {}
        self._epoch_s = real_time.time() - real_time.monotonic()
        self._readers: dict[int, Callable[[Exchange, str, Any, Any], None]] = {
            ApiKey.PRODUCE: self._on_produce,
            ApiKey.FETCH: self._on_fetch,
            ApiKey.OFFSET_COMMIT: self._on_commit,
            ApiKey.FIND_COORDINATOR: self._on_find_coordinator,
            ApiKey.JOIN_GROUP: self._on_join,
            ApiKey.SYNC_GROUP: self._on_sync,
            ApiKey.OFFSET_FETCH: self._on_offset_fetch,
            ApiKey.LIST_OFFSETS: self._on_list_offsets,
            ApiKey.HEARTBEAT: self._on_group,
            ApiKey.CONSUMER_GROUP_HEARTBEAT: self._on_consumer_heartbeat,
            ApiKey.TXN_OFFSET_COMMIT: self._on_transactional_commit,
            ApiKey.END_TXN: self._on_end_transaction,
            ApiKey.INIT_PRODUCER_ID: self._on_init_producer,
            ApiKey.ADD_PARTITIONS_TO_TXN: self._on_add_partitions,
            ApiKey.ADD_OFFSETS_TO_TXN: self._on_add_offsets,
            ApiKey.SASL_HANDSHAKE: self._on_handshake,
        }

    def now_s(self) -> float:
        """Return the time, on a clock that does not jump."""
        return self._epoch_s + real_time.monotonic()

    def begin_at(self, key: TopicPartition, end_offset: int, *, may_be_read: bool) -> None:
        """Ignore a partition's records before `end_offset`, because they were written before the chaos run."""
        self._begin_offsets[key] = end_offset
        if may_be_read:
            self.ledger.consumers.assume_sent(*key, end_offset)

    def follow_if_grown(self, topic: str, key: TopicPartition) -> None:
        """Start tracking a partition whose log has grown during the run, even if no Produce request was seen."""
        leader, begin_offset = self._leader_of(key), self._begin_offsets.get(key, 0)
        if key not in self.ledger.writes and leader is not None and leader.log.end_offset > begin_offset:
            self.ledger.writes[key] = PartitionWrites(topic, key.partition, begin_offset)

    def on_handover(self, occasion: Occasion, killed_after_s: float | None = None) -> None:
        """Record that a consumer is giving up its partitions now, in a rebalance or because its process ends."""
        inputs = () if self._input is None else self._input.acknowledged
        self.ledger.on_handover(occasion, self.now_s(), inputs[-1].key.topic_id if inputs else b"", killed_after_s)

    def on_restart(self, open_peers: Collection[str] = (), killed_after_s: float | None = None) -> None:
        """Record that an application instance was stopped. `open_peers` are the connections of the other instances."""
        self.on_handover(Occasion.RESTART, killed_after_s)
        self.ledger.on_restart(open_peers)
        if not open_peers:
            self._redeliveries_to_running = Redeliveries()

    def on_resume(self) -> None:
        """Record that a paused application instance resumes, after other members have taken over its partitions."""
        self.on_handover(Occasion.REBALANCE)
        self.ledger.transactions.on_pause()

    def _incarnation(self, exchange: Exchange) -> int:
        key = exchange.broker.broker_id, exchange.peer
        if key not in self._incarnations or exchange.response is not None:  # A later process may get the same port.
            self._incarnations[key] = sum(
                each.time_s < self._epoch_s + exchange.arrived_s for each in self.ledger.restarts
            )
        return self._incarnations[key]

    def _is_current(self, exchange: Exchange) -> bool:
        """Return whether a request belongs to the period after the application's most recent restart."""
        return self._incarnation(exchange) == len(self.ledger.restarts)

    def __call__(self, exchange: Exchange) -> None:
        """Decode and record a client's request and its response. Untracked APIs and follower requests are ignored."""
        if (read := self._readers.get(int.from_bytes(exchange.request[:2]))) is None:
            return
        try:
            header = decode_request_header(exchange.request)[0]
            if follower_of(header.client_id) is not None:
                return
            request, response = decode_request(exchange.request).body, None
            if exchange.response is not None:
                response = decode_response(exchange.response, header.request_api_key, header.request_api_version).body
        except ProtocolError:
            return  # An undecodable request or response shows nothing about the client.
        self.requests[api_name(header.request_api_key)] += 1
        self._record_activity(exchange.peer, exchange)
        read(exchange, header.client_id or "", request, response)

    @staticmethod
    def _topic(exchange: Exchange, name: str, topic_id: bytes) -> tuple[str, bytes] | None:
        """Look up a topic by name or id, and return its name and id; None for an unknown or internal topic."""
        image = exchange.broker.image
        topic = image.topics_by_name.get(name) if name else image.topics_by_id.get(topic_id)
        return None if topic is None or topic.name in INTERNAL_TOPICS else (topic.name, topic.id)

    def bounds(self, key: TopicPartition) -> Bounds:
        """Return a partition's log start offset, high watermark and last stable offset.

        Without a leader, returns the last known values, or zeros if there are none.
        """
        if (leader := self._leader_of(key)) is not None:
            log = leader.log
            self.ledger.bounds[key] = Bounds(key.topic_id, log.start_offset, log.high_watermark, log.last_stable_offset)
        return self.ledger.bounds.setdefault(key, Bounds(key.topic_id, 0, 0, 0))

    def _on_produce(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        results = {
            (topic.name, topic.topic_id, each.index): each
            for topic in (() if response is None else response.responses)
            for each in topic.partition_responses
        }
        now_s = self.now_s()
        self.ledger.first_use_s = self.ledger.first_use_s or now_s
        for topic in request.topic_data:
            named = self._topic(exchange, topic.name, topic.topic_id)
            for data in topic.partition_data:
                if named is None or len(data.records or b"") < HEADER_SIZE:
                    continue
                self.first_records_s.setdefault(exchange.peer, self._epoch_s + exchange.arrived_s)
                key = TopicPartition(named[1], data.index)
                if (writes := self.ledger.writes.get(key)) is None:
                    writes = self.ledger.writes[key] = PartitionWrites(
                        named[0], data.index, self._begin_offsets.get(key, 0)
                    )
                try:
                    records = writes.fingerprints(bytes(data.records))
                except ApiError, ValueError:  # The latter is for an unknown codec.
                    continue
                header = read_header(data.records)
                attempt = Attempt(
                    client,
                    exchange.peer,
                    exchange.broker.broker_id,
                    self._epoch_s + exchange.arrived_s,
                    now_s,
                    request.acks,
                    header.producer_id >= 0,
                    records,
                    None,
                    was_abandoned=exchange.was_abandoned and request.acks != 0,
                    producer_id=transaction_of(header),
                    transactional_id=request.transactional_id,
                    sequence=BatchSequence(header.producer_id, header.producer_epoch, header.base_sequence),
                    incarnation=self._incarnation(exchange),
                )
                attempt.tokens = self._tokens_in([bytes(data.records)])
                attempt.may_be_reprocessed = self._redeliveries.may_explain(named[0], attempt.tokens, now_s)
                held = self._redeliveries_to_running if self._is_current(exchange) else self._redeliveries
                attempt.may_be_held_twice = held.may_explain(named[0], attempt.tokens, now_s)
                if (result := results.get((topic.name, topic.topic_id, data.index))) is None:
                    attempt.error = NO_RESPONSE if request.acks else None
                elif result.error_code:
                    attempt.error = error_name(result.error_code)
                else:
                    attempt.base_offset = result.base_offset
                if records.contents:
                    self._add(key, attempt)

    def _tokens_in(self, batches: Iterable[bytes]) -> tuple[int, ...]:
        tokens: set[int] = set()
        if self._input is not None:
            with suppress(ApiError, ValueError):  # A fault has damaged the batch.
                for batch in batches:
                    tokens.update(self._input.tokens.numbers_in(records_of(read_header(batch), batch)))
        return tuple(tokens)

    def _is_input(self, topic: str) -> bool:
        return self._input is not None and topic == self._input.topic

    def _add(self, key: TopicPartition, attempt: Attempt) -> None:
        writes = self.ledger.writes[key]
        self.ledger.attempts += 1
        writes.attempts.append(attempt)
        if not self._is_input(writes.topic):
            self.ledger.consumers.written.add(writes.topic)
        if attempt.error is None:
            self.ledger.acknowledged[int(attempt.ended_s)] += len(attempt.records.contents)
        else:
            self.ledger.failed[int(attempt.ended_s)] += 1
        if attempt.incarnation < len(self.ledger.restarts):
            return
        self.ledger.stages.on_wait(self.ledger.producers.add(writes.topic, writes.partition, attempt))
        if attempt.error is None:
            if attempt.producer_id is not None and (name := attempt.transactional_id) is not None:
                self.ledger.transactions.on_records(
                    name, attempt.client, attempt.arrived_s, writes.topic, key, attempt.base_offset
                )
            else:
                self.ledger.stages.on_work(Work.WRITING, attempt.arrived_s)
            if not self.expects_consumer:
                self.ledger.on_return(attempt.ended_s)
            self.on_work(Moment.WRITTEN, writes.topic)

    def _on_fetch(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if exchange.was_abandoned or max(request.replica_id, request.replica_state.replica_id) >= 0:
            return
        now_s, before = self.now_s(), self.ledger.consumers.records_sent
        self.ledger.first_use_s = self.ledger.first_use_s or now_s
        offsets = {
            (t.topic, t.topic_id, each.partition): each.fetch_offset for t in request.topics for each in t.partitions
        }
        topics = () if response is None else response.responses
        results = {(t.topic, t.topic_id, each.partition_index): each for t in topics for each in t.partitions}
        for place in offsets | results:
            if (named := self._topic(exchange, *place[:2])) is None:
                continue
            self.first_records_s.setdefault(exchange.peer, self._epoch_s + exchange.arrived_s)
            fetched = Fetched(
                client,
                exchange.broker.broker_id,
                now_s,
                offsets.get(place),
                arrived_s=exchange.arrived_s,
                is_read_committed=request.isolation_level == _READ_COMMITTED,
            )
            if (result := results.get(place)) is not None:
                sent = [read_header(each) for each in split_batches(result.records or b"")]
                fetched = fetched._replace(sent=sent, error=result.error_code)
            name = named[0], place[2]
            bounds = self.bounds(TopicPartition(named[1], place[2]))
            if fetched.offset is not None:
                position = self.ledger.consumers.position(name, client)
                if group := self._starts.on_fetch(client, *name, fetched.offset, exchange.arrived_s, position):
                    self.ledger.consumers.on_start_at_end(name, bounds, client, group, fetched.offset, now_s)
            redelivered = self.ledger.consumers.records_redelivered
            self.ledger.consumers.on_fetch(name, bounds, fetched)
            if result is not None and fetched.sent:
                tokens = self._tokens_in(split_batches(bytes(result.records)))
                has_repeats = self.ledger.consumers.records_redelivered > redelivered
                for redeliveries in (self._redeliveries, self._redeliveries_to_running):
                    redeliveries.on_fetch(named[0], tokens, now_s, has_repeats=has_repeats)
            if result is not None and self._is_current(exchange):
                self.ledger.on_return(now_s)
                if fetched.sent:
                    self.ledger.stages.on_work(Work.READING, now_s)
                    self.on_work(Moment.FETCHED, named[0])
        self.ledger.delivered[int(now_s)] += self.ledger.consumers.records_sent - before

    def _on_find_coordinator(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        self.expects_consumer |= request.key_type == _GROUP_KEY
        if request.key_type == _TRANSACTION_KEY:
            codes = response and [response.error_code, *(each.error_code for each in response.coordinators)]
            for each in request.coordinator_keys or [request.key]:
                self._step(exchange, client, each, codes)

    def _step(self, exchange: Exchange, client: str, transactional_id: str | None, codes: list[int] | None) -> bool:
        """Record a producer's request other than Produce, and return whether it succeeded.

        `codes` are the response's error codes, or None without a response.
        """
        error = NO_RESPONSE if codes is None else next(map(error_name, filter(None, codes)), None)
        if self._is_current(exchange) and not exchange.was_abandoned:
            api, times = (
                api_name(int.from_bytes(exchange.request[:2])),
                (self._epoch_s + exchange.arrived_s, self.now_s()),
            )
            self.ledger.producers.on_step(
                ProducerRequest(api, client, transactional_id, exchange.broker.broker_id, *times, error), exchange.peer
            )
        return error is None

    def _on_add_partitions(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if name := request.v3_and_below_transactional_id:  # Only brokers send the later versions.
            topics = () if response is None else response.results_by_topic_v3_and_below
            codes = [each.partition_error_code for topic in topics for each in topic.results_by_partition]
            self._step(exchange, client, name, response and codes)

    def _on_add_offsets(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if self._step(exchange, client, request.transactional_id, response and [response.error_code]):
            self.ledger.transactions.on_group(request.transactional_id)

    def _on_handshake(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if (connection := (exchange.broker.broker_id, exchange.peer)) in self._authenticated:
            self.ledger.reauthenticated.add(client)
        self._authenticated.add(connection)

    def _on_join(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        topics: list[str] = []
        self.session_s = max(self.session_s, request.session_timeout_ms / 1000)
        if request.protocol_type == "consumer" and request.protocols:
            with suppress(ProtocolError):  # Every version starts with the fields of version 0.
                topics = ConsumerProtocolSubscription.decode_prefix(request.protocols[0].metadata, 0, 2)[0].topics
        self.ledger.consumers.on_join(client, request.group_id, topics, exchange.broker.broker_id, self.now_s())

    def _on_group(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        self.ledger.consumers.on_group(client, request.group_id)
        self._record_activity(request.member_id, exchange)

    def _on_sync(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        self._record_activity(request.member_id, exchange)
        if response is not None and not response.error_code:
            self.on_handover(Occasion.REBALANCE)

    def _on_consumer_heartbeat(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        topics = request.subscribed_topic_names or ()
        self.session_s = max(self.session_s, _SESSION_S)
        self._record_activity(request.member_id, exchange)
        self.ledger.consumers.on_join(client, request.group_id, topics, exchange.broker.broker_id, self.now_s())
        if request.topic_partitions not in (None, self._owned.get(request.member_id)):
            self._owned[request.member_id] = request.topic_partitions
            self.on_handover(Occasion.REBALANCE)

    def _record_activity(self, sender: str, exchange: Exchange) -> None:
        if not exchange.was_abandoned:
            self.heard_s[sender] = max(self.heard_s.get(sender, 0), self._epoch_s + exchange.arrived_s)

    def _on_offset_fetch(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        topics = exchange.broker.image.topics_by_id
        if response is not None:
            self._starts.on_offset_fetch(
                client, request, response, lambda id_: topics[id_].name if id_ in topics else ""
            )

    def _on_list_offsets(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if response is not None:
            self._starts.on_list_offsets(client, request, response, exchange.arrived_s)

    def _accepted(
        self, exchange: Exchange, client: str, request: Any, response: Any
    ) -> Iterator[tuple[str, TopicPartition, int]]:
        """Yield (topic, partition, offset) for the offsets that an OffsetCommit or TxnOffsetCommit has stored.

        The others are recorded as failed commits. Negative offsets and unknown or internal topics are ignored.
        """
        topics = () if response is None else response.topics
        done = {
            (t.name, t.topic_id, partition.partition_index)
            for t in topics
            for partition in t.partitions
            if not partition.error_code
        }
        for topic in request.topics:
            named = self._topic(exchange, topic.name, topic.topic_id)
            for partition in topic.partitions:
                index, offset = partition.partition_index, partition.committed_offset
                if named is None or offset < 0:
                    continue
                name, key = (named[0], index), TopicPartition(named[1], index)
                if (topic.name, topic.topic_id, index) in done:
                    yield named[0], key, offset
                else:
                    group = request.group_id
                    self.ledger.consumers.on_failed_commit(name, self.bounds(key), client, group, offset, self.now_s())

    def _commit(self, client: str, group: str, topic: str, key: TopicPartition, offset: int) -> None:
        if self._is_input(topic):
            self.ledger.on_input_committed(key, offset, self.now_s())
        if self.ledger.consumers.on_commit(
            (topic, key.partition), self.bounds(key), client, group, offset, self.now_s()
        ):
            self.on_work(Moment.COMMITTED, topic)

    def _on_commit(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        for each in self._accepted(exchange, client, request, response):
            self._commit(client, request.group_id, *each)

    def _on_transactional_commit(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        codes = response and [each.error_code for topic in response.topics for each in topic.partitions]
        self._step(exchange, client, request.transactional_id, codes)
        self.ledger.transactions.on_offsets_errors(request.transactional_id, codes or ())
        for topic, key, offset in self._accepted(exchange, client, request, response):
            arrived_s, place = self._epoch_s + exchange.arrived_s, (request.group_id, topic, key)
            self.ledger.transactions.on_offset(request.transactional_id, client, arrived_s, place, offset)

    def _on_end_transaction(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        if not self._step(exchange, client, request.transactional_id, response and [response.error_code]):
            self.ledger.transactions.on_end_failed(request.transactional_id)
            return
        offsets = self.ledger.transactions.on_end(request.transactional_id, self.now_s())
        if request.committed:
            self.ledger.stages.on_work(Work.WRITING, self._epoch_s + exchange.arrived_s)
            for place, offset in offsets.items():
                self._commit(client, *place, offset)

    def _on_init_producer(self, exchange: Exchange, client: str, request: Any, response: Any) -> None:
        has_succeeded = self._step(exchange, client, request.transactional_id, response and [response.error_code])
        if request.transactional_id is not None and has_succeeded:
            self.transaction_s = max(self.transaction_s, request.transaction_timeout_ms / 1000)
            self.ledger.transactions.on_end(request.transactional_id, self.now_s())

    def follow_logs(self) -> None:
        """Read what the leaders have appended to the partitions that producers write, and note truncations."""
        now_s = self.now_s()
        for key, writes in self.ledger.writes.items():
            if (leader := self._leader_of(key)) is not None:
                writes.follow(leader.log, now_s)
                writes.replicas, writes.min_isr = len(leader.state.replicas), leader.config.min_insync_replicas

    def follow_bounds(self, topic_ids: Mapping[str, bytes]) -> None:
        """Refresh the start and end offsets of the partitions that clients use, including those of recreated topics."""
        read = (TopicPartition(topic_ids[t], index) for t, index in self.ledger.consumers.partitions if t in topic_ids)
        for key in {*self.ledger.bounds, *self.ledger.writes, *read}:
            self.bounds(key)

    def count_from(self, key: TopicPartition, offset: int) -> int:
        """Return the number of a partition's committed records from an offset on."""
        return 0 if (leader := self._leader_of(key)) is None else count_committed(leader.log, offset)

    def read_contents(self) -> None:
        """Record each partition's committed and aborted offsets.

        Deleted offsets and leaderless partitions count as committed.
        """
        for key in self.ledger.bounds:
            if (leader := self._leader_of(key)) is None:
                contents, known_from = Contents(Ranges(), Ranges()), _OFFSET_MAX
            else:
                log = leader.log
                contents, known_from = contents_of(log.batches(log.start_offset, log.end_offset)), log.start_offset
            contents.due.add(0, known_from)
            self.ledger.contents[key] = contents

    def close(self, topic_ids: Mapping[str, bytes]) -> None:
        """Take a final reading of the partition logs, so that `ledger` can be evaluated without running brokers."""
        self.follow_logs()
        self.follow_bounds(topic_ids)
        self.read_contents()
        self.ledger.shrunk_topics = {
            writes.topic
            for key, writes in self.ledger.writes.items()
            if self.count_from(key, self._begin_offsets.get(key, 0)) < writes.count_before(self.bounds(key).stable)
        }
