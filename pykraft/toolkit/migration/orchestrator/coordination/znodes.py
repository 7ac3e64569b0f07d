"""The znodes through which orchestrators and agents coordinate a migration: their paths and their JSON format. Pure.

A migration takes days, so processes of different releases read each other's znodes. Field names and stored values never
change. A reader ignores fields that it does not know. If a release makes a change that older readers must not ignore,
it has to increase the version number in the JSON key `format`.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from pykraft.common.documents import DocumentError, decode_json
from pykraft.common.formats import check_format_version
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties
from pykraft.zookeeper.znodes import ZnodeError

FORMAT_VERSION: Final = 1
REVISION: Final = 4
"""The capability level that agents report. A migration waits while an agent reports a lower one."""
ROOT: Final = "/pykraft-migration"
LOCK: Final = f"{ROOT}/conductor"
REPORTS: Final = f"{ROOT}/nodes"


_FIELDS: Final = msgspec.json.Decoder(dict[str, object])


class LastChange(msgspec.Struct, frozen=True):
    """The most recent restart or stop of a node. `is_seen` is set once the node has been observed in `mode`.

    For a broker, `czxid` identifies its znode in /brokers/ids before the restart. `not_led` lists the partitions of
    which it was the preferred replica but not the leader, and becomes None once it has regained its other leaderships.
    For a controller's stop, `raised_versions` means that the partition state znodes' versions have reached the
    partition epochs, and `may_restart` that a later run may start the controllers again to read their log.
    `epoch_before` is set if a broker restarts to discard its metadata log: its mode stays the same, so only a higher
    broker epoch shows that restart.
    """

    node_id: int
    mode: Mode
    czxid: int | None = None
    not_led: Sequence[str] | None = None
    is_seen: bool = False
    raised_versions: bool = False
    epoch_before: int | msgspec.UnsetType = msgspec.UNSET
    may_restart: bool | msgspec.UnsetType = msgspec.UNSET

    def is_stop(self, kind: Kind) -> bool:
        """Return whether this change stops the node, as it does for a controller that returns to ZOOKEEPER mode."""
        return kind is Kind.CONTROLLER and self.mode is Mode.ZOOKEEPER

    def completed(self) -> LastChange:
        """Return a copy of this record that marks the change as complete."""
        return LastChange(
            self.node_id, self.mode, is_seen=True, raised_versions=self.raised_versions, may_restart=self.may_restart
        )


class SharedState(msgspec.Struct, frozen=True):
    """The content of /pykraft-migration: the node restart or stop in progress, and the goal of the agents.

    `node_id` is the node being changed, and `mode` its new mode. `is_new` means that it is formatted first, and
    `is_repeat` that it is restarted even though its file already sets `mode`. `controller` has the non-secret settings
    that it takes from other nodes. `changed_s` is the Unix time at which the last change began or ended.

    `goal` is the stage that the agents work towards, and `reached` equals `goal` once they have reached or refused it.
    `request` is a random id of the command that set the goal.
    """

    node_id: int | None = None
    mode: Mode = Mode.ZOOKEEPER
    is_new: bool = False
    controller: Mapping[str, str] = {}
    changed_s: float = 0.0
    goal: str = ""
    reached: str = ""
    request: str = ""
    is_repeat: bool = False
    last: LastChange | None = None


class LockOwner(msgspec.Struct, frozen=True):
    """The content of LOCK: the host and process id of the orchestrator, and a random token that identifies it."""

    who: str
    token: str


class AgentReport(msgspec.Struct, frozen=True):
    """The state of a node, without secrets, as its agent publishes it under /pykraft-migration/nodes.

    `failure` is the error of the agent's last restart or stop attempt. `tried_s` identifies that attempt by its
    `SharedState.changed_s`. `step_failure` is set while the agent is the orchestrator and its last step has failed.
    `may_write_protected` is set while pykraft's znodes are open, if the ACL of /brokers would admit the agent.
    """

    settings: NodeProperties
    runs: bool
    failure: str | None = None
    tried_s: float = 0.0
    revision: int = 0
    step_failure: str | msgspec.UnsetType = msgspec.UNSET
    may_write_protected: bool | msgspec.UnsetType = msgspec.UNSET


def report_path(node_id: int) -> str:
    """Return the path of the report of a node's agent."""
    return f"{REPORTS}/{node_id}"


def encode(content: SharedState | LockOwner | AgentReport) -> bytes:
    """Encode the content of an orchestrator znode as JSON, adding the format version."""
    return msgspec.json.encode({"format": FORMAT_VERSION, **msgspec.to_builtins(content)})


def decode[Content: msgspec.Struct](path: str, data: bytes | None, kind: type[Content]) -> Content:
    """Decode a znode's JSON into the struct `kind`; no data counts as `{}`. Raises FormatVersionError, ZnodeError."""
    try:
        fields = decode_json(data or b"{}", _FIELDS.decode)
        check_format_version(fields.get("format"), FORMAT_VERSION, f"the znode {path}")
        return msgspec.convert(fields, kind)
    except (DocumentError, msgspec.ValidationError) as error:
        raise ZnodeError(
            path, f"cannot be read ({error})", "stop all orchestrators and agents, and delete it"
        ) from error
