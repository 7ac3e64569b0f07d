"""The identity of an in-memory broker, and the BrokerRegistration and BrokerHeartbeat requests built from it; no IO."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.uuids import Uuid

CAUGHT_UP_OFFSET: Final = 2**63 - 1
"""The metadata offset with which a broker that does not read the log reports that it has caught up.

Reporting the broker epoch is not enough: a broker that registers again keeps its epoch, but must have read the newer
registration record.
"""


@dataclass(slots=True)
class BrokerIdentity:
    """A broker as its controller knows it. `epoch` is the broker epoch, which is -1 until the broker is registered."""

    id: int
    cluster_id: str
    features: Sequence[Feature]
    incarnation: Uuid
    directory: Uuid
    address: tuple[str, int]
    rack: str | None = None
    is_migrating_zk_broker: bool = False
    epoch: int = -1

    def registration(self, **fields: Any) -> BrokerRegistrationRequestData:
        """Build the broker's registration; `fields` override fields of the request."""
        request = BrokerRegistrationRequestData(
            broker_id=self.id,
            cluster_id=self.cluster_id,
            incarnation_id=self.incarnation,
            listeners=[Listener("PLAINTEXT", *self.address)],
            features=list(self.features),
            rack=self.rack,
            is_migrating_zk_broker=self.is_migrating_zk_broker,
            log_dirs=[self.directory],
        )
        return replace(request, **fields)

    def heartbeat_request(self, **fields: Any) -> BrokerHeartbeatRequestData:
        """Build the heartbeat of a broker that has caught up and wants to be unfenced; `fields` override that."""
        return replace(BrokerHeartbeatRequestData(self.id, self.epoch, CAUGHT_UP_OFFSET), **fields)
