"""Rewrites the addresses in replayed records, since live brokers connect to the brokers and voters named there."""

from collections.abc import Collection, Mapping
from typing import Any, Final

from pykraft.common.address import HostPort
from pykraft.common.ports import HeldPort
from pykraft.core.log.batch import Batch, ControlRecordType
from pykraft.core.raft.voter_set import RECORDED
from pykraft.protocol.messages.voters_record import Endpoint, KRaftVersionFeature, Voter, VotersRecord
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.editing.edit import mapped_address
from pykraft.toolkit.log.records.record_bytes import KIND

LOOPBACK: Final = "127.0.0.1"
_REGISTRATIONS: Final = {bytes([each.API_KEY]) for each in (RegisterBrokerRecord, RegisterControllerRecord)}
_OWN_DIRECTORY_ID: Final = b"pykraft's replay"


class Addresses:
    """Rewrites the addresses in registrations and voter sets according to `hosts`, as `log edit` does.

    With `isolate`, any other controller address becomes `own`, and any other broker address becomes a reserved local
    port at which nothing listens. The replay server is added to each voter set, as node `own_id` with the listener
    `listener_name`, because a broker looks up its controller in the last set that it fetched
    (KafkaRaftClient.voterNode).
    """

    def __init__(
        self, hosts: Mapping[str, str], broker_ids: Collection[int], *, isolate: bool, listener_name: str
    ) -> None:
        self.own, self.own_id = HostPort(LOOPBACK, 0), -1
        self._broker_ids = broker_ids
        self._hosts, self._isolate, self._listener_name = hosts, isolate, listener_name
        self._holders: dict[int, HeldPort] = {}

    def port_of(self, broker_id: int) -> int:
        """Return the local port that replaces a recorded broker's addresses, reserving it if needed. Raises OSError."""
        if broker_id not in self._holders:
            self._holders[broker_id] = HeldPort(LOOPBACK, 0)
        return self._holders[broker_id].port

    def hand_over(self, broker_id: int) -> int:
        """Release the port reserved for a recorded broker, and return it for a real broker to bind. Raises OSError."""
        port = self.port_of(broker_id)
        self._holders[broker_id].close()
        return port

    def close(self) -> None:
        """Free all ports."""
        for each in self._holders.values():
            each.close()

    def mapped(self, batch: Batch) -> Batch:
        """Return the batch with its recorded addresses replaced by the replay's. Raises ProtocolError, OSError."""
        if batch.control_types:
            pairs = zip(batch.control_types, batch.values, strict=True)
            values = [self._voters(each) if kind == ControlRecordType.KRAFT_VOTERS else each for kind, each in pairs]
        elif self._isolate or self._hosts:
            values = [self._registration(each) if each[KIND] in _REGISTRATIONS else each for each in batch.values]
        else:
            return batch
        return batch._replace(values=values)

    def _voters(self, value: bytes) -> bytes:
        record = VotersRecord.decode(value, int.from_bytes(value[:2]))
        for voter in record.voters:
            for each in voter.endpoints:
                self._map(each, None)
            # A broker with the id and the log directory of a combined node would take itself for that voter, and
            # stand for election. Without isolation, the voters of other logs stay as recorded.
            if self._isolate or voter.voter_id in self._broker_ids:
                voter.voter_directory_id = _other_directory_id(voter.voter_directory_id)
        self._add_replay(record)
        return record.encode(record.version)

    def _add_replay(self, record: VotersRecord) -> None:
        own = next((each for each in record.voters if each.voter_id == self.own_id), None)
        if own is None:
            # A broker looks for the listener of its controller.listener.names, which may still be the recorded one.
            names = dict.fromkeys(endpoint.name for voter in record.voters for endpoint in voter.endpoints)
            own = Voter(
                voter_id=self.own_id,
                voter_directory_id=_OWN_DIRECTORY_ID,
                endpoints=[Endpoint(name, *self.own) for name in names],
                kraft_version_feature=KRaftVersionFeature(0, RECORDED),
            )
            record.voters.append(own)
        if all(each.name != self._listener_name for each in own.endpoints):
            own.endpoints.append(Endpoint(self._listener_name, *self.own))

    def _registration(self, value: bytes) -> bytes:
        record, version = decode_record(value)
        assert isinstance(record, RegisterBrokerRecord | RegisterControllerRecord)
        for each in record.end_points:
            self._map(each, record.broker_id if isinstance(record, RegisterBrokerRecord) else None)
        return encode_record(record, version)

    def _map(self, endpoint: Any, broker_id: int | None) -> None:
        """Rewrite an endpoint in place. `broker_id` is None for a controller's endpoint."""
        if (chosen := mapped_address(self._hosts, endpoint.host, endpoint.port)) is not None:
            endpoint.host, endpoint.port = chosen
        elif self._isolate:
            endpoint.host, endpoint.port = self.own if broker_id is None else (LOOPBACK, self.port_of(broker_id))


def _other_directory_id(recorded: Uuid) -> Uuid:
    return recorded[:-1] + bytes([recorded[-1] ^ 0xFF])
