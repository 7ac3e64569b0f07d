"""Reports each broker that is registered, unregistered, fenced or unfenced, with an event and a log line."""

import logging
from functools import partial

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration
from pykraft.protocol.uuids import uuid_to_text
from pykraft.server.events import Emit

log = logging.getLogger(__name__)


class Announcer:
    """A metadata publisher that emits an event and a log line for each change of a broker's registration."""

    def __init__(self, emit: Emit) -> None:
        self._emit = emit

    def __call__(self, image: MetadataImage, delta: MetadataDelta) -> None:
        for broker_id, before in delta.brokers.items():
            after = image.brokers.get(broker_id)
            announce(partial(self._report, after), broker_id, before, after)
            if after is not None and after.in_controlled_shutdown and not (before and before.in_controlled_shutdown):
                log.info("Broker %d has entered controlled shutdown.", broker_id)

    def _report(self, after: BrokerRegistration | None, /, event: str, **fields: object) -> None:
        _log(event, fields["broker_id"], after)
        self._emit(event, **fields)


def announce(emit: Emit, broker_id: int, before: BrokerRegistration | None, after: BrokerRegistration | None) -> None:
    """Emit the events for a change of a broker's registration."""
    if after is None:
        if before is not None:
            emit("broker_unregistered", broker_id=broker_id)
        return
    if before is None or before.registration_offset != after.registration_offset:
        is_migrating = after.is_migrating_zk_broker
        emit("broker_registered", broker_id=broker_id, is_migrating_zk_broker=is_migrating, epoch=after.epoch)
    was_fenced = before is None or before.fenced
    if after.fenced and not was_fenced:
        emit("broker_fenced", broker_id=broker_id)
    elif was_fenced and not after.fenced:
        emit("broker_unfenced", broker_id=broker_id)


def _log(event: str, broker_id: object, after: BrokerRegistration | None) -> None:
    if after is None:
        log.info("Unregistered broker %d.", broker_id)
    elif event == "broker_registered":
        log.info(
            "Registered broker %d: epoch %d, incarnation %s, listeners %s, rack %s, isMigratingZkBroker %s.",
            broker_id,
            after.epoch,
            uuid_to_text(after.incarnation_id),
            ", ".join(f"{each.name}://{each.host}:{each.port}" for each in after.listeners),
            after.rack,
            after.is_migrating_zk_broker,
        )
    elif event == "broker_fenced":
        log.info("Fenced broker %d: epoch %d.", broker_id, after.epoch)
    else:
        log.info("The request from broker %d to unfence has been granted.", broker_id)
