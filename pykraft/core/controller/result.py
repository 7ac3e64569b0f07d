"""The input and output of an operation: its context, and its records and response."""

from collections.abc import Callable, Sequence
from functools import cached_property
from random import Random

import msgspec

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import topic_config_rules
from pykraft.core.controller.configs.topic_definitions import TopicConfigRules
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager, SessionChange
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.security.settings import ANONYMOUS

type ControlRecord = tuple[int, bytes]
"""A Raft control record as (`ControlRecordType`, encoded value). It does not affect the image."""


class ControllerResult[ResponseT](msgspec.Struct, frozen=True):
    """The result of a controller operation: records to append, and the response to send once they are committed.

    With `atomic`, the records go into one batch. `session` is a change of a broker's heartbeat session, which is not
    metadata and applies at once. `control_records` are appended first, in their own batch. `rest` continues a long
    operation after the waiting operations were served; only the response of its last step is sent.
    """

    response: ResponseT
    records: list[ApiMessageAndVersion] = msgspec.field(default_factory=list)
    atomic: bool = False
    session: SessionChange | None = None
    control_records: Sequence[ControlRecord] = ()
    rest: Callable[[OperationContext], ControllerResult[ResponseT]] | None = None


class OperationContext(msgspec.Struct, dict=True):
    """The read-only input of an operation. Only the writer changes state, by applying the operation's result.

    `next_offset` is the offset that the first returned record will get; `now_ms` is wall-clock time in ms since 1970;
    `monotonic_ms` never goes back and serves sessions; `controller_ids` are the ids of the quorum's voters;
    `kraft_version` is 1 when these are kept in the log.
    """

    image: MetadataImage
    config: ControllerConfig
    heartbeats: BrokerHeartbeatManager
    cluster_id: str
    next_offset: int
    now_ms: int
    monotonic_ms: int
    rng: Random
    controller_ids: frozenset[int] = frozenset()
    kraft_version: int = 0

    @property
    def migration_enabled(self) -> bool:
        return self.config.zookeeper_metadata_migration_enable

    @cached_property
    def topic_config_rules(self) -> TopicConfigRules:
        """The rules that validate topic configs, computed once for an operation."""
        return topic_config_rules(self.image, self.config)


class Requester(msgspec.Struct, frozen=True):
    """The sender of a request, as identified by an Envelope or by the connection.

    `principal` is `Type:name`. `forwarded` is true if the request came in an Envelope, and `token_authenticated` if the
    sender logged in with a delegation token. `listener` is the controller listener that received the request.
    """

    principal: str = ANONYMOUS
    client_host: str = "127.0.0.1"
    client_id: str | None = None
    forwarded: bool = False
    token_authenticated: bool = False
    listener: str = "CONTROLLER"
