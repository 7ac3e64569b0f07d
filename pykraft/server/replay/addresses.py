"""Replaces the addresses in the records of a replay: a broker connects to those of its peers and of the voters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pykraft.common.address import HostPort
from pykraft.common.ports import HeldPort
from pykraft.log.batch import Batch, ControlRecordType
from pykraft.log_tools.edit import mapped_address
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord

LOOPBACK: Final = "127.0.0.1"
_REGISTRATIONS: Final = {bytes([each.API_KEY]) for each in (RegisterBrokerRecord, RegisterControllerRecord)}
_KIND: Final = slice(1, 2)


class Addresses:
    """Maps addresses by `hosts`, as `log edit` does. With `isolate`, any other address of a voter becomes `own`, and
    any other address of a broker a local port that is reserved for this broker, at which nothing listens."""

    def __init__(self, hosts: Mapping[str, str], *, isolate: bool, listener_name: str) -> None:
        self.own = HostPort(LOOPBACK, 0)
        self._hosts, self._isolate, self._listener_name = hosts, isolate, listener_name
        self._holders: dict[int, HeldPort] = {}

    def port_of(self, broker_id: int) -> int:
        """Return the local port that stands for a broker's addresses. Raises OSError."""
        if broker_id not in self._holders:
            self._holders[broker_id] = HeldPort(LOOPBACK, 0)
        return self._holders[broker_id].port

    def hand_over(self, broker_id: int) -> int:
        """Return a broker's port and free it, so that a real broker can be that node. Raises OSError."""
        port = self.port_of(broker_id)
        self._holders[broker_id].close()
        return port

    def close(self) -> None:
        """Free all ports."""
        for each in self._holders.values():
            each.close()

    def mapped(self, batch: Batch) -> Batch:
        """Return the batch with the new addresses. Raises ProtocolError, OSError."""
        if not (self._isolate or self._hosts):
            return batch
        if batch.control_types:
            pairs = zip(batch.control_types, batch.values, strict=True)
            values = [self._voters(each) if kind == ControlRecordType.KRAFT_VOTERS else each for kind, each in pairs]
        else:
            values = [self._registration(each) if each[_KIND] in _REGISTRATIONS else each for each in batch.values]
        return batch._replace(values=values)

    def _voters(self, value: bytes) -> bytes:
        record = VotersRecord.decode(value, int.from_bytes(value[:2]))
        for voter in record.voters:
            isolated = [each for each in voter.endpoints if self._map(each, None)]
            # A broker looks for the listener of its own controller.listener.names, which may not be the recorded one.
            if isolated and all(each.name != self._listener_name for each in voter.endpoints):
                isolated[0].name = self._listener_name
        return record.encode(record.version)

    def _registration(self, value: bytes) -> bytes:
        record, version = decode_record(value)
        assert isinstance(record, RegisterBrokerRecord | RegisterControllerRecord)
        for each in record.end_points:
            self._map(each, record.broker_id if isinstance(record, RegisterBrokerRecord) else None)
        return encode_record(record, version)

    def _map(self, endpoint: Any, broker_id: int | None) -> bool:
        """Change an endpoint of a broker, or else of a controller, and return whether it was isolated."""
        if (chosen := mapped_address(self._hosts, endpoint.host, endpoint.port)) is not None:
            endpoint.host, endpoint.port = chosen
        elif self._isolate:
            endpoint.host, endpoint.port = self.own if broker_id is None else (LOOPBACK, self.port_of(broker_id))
        return chosen is None and self._isolate
