"""The file `quorum-state`: the epoch, vote and leader a node must not forget.

Kafka: `raft/FileQuorumStateStore.java`. Data version 0 goes with a static voter set, 1 with kraft.version 1.
"""

import json
from pathlib import Path

from pykraft.common.documents import decode_json
from pykraft.core.log.epochs import LEADER_EPOCH_MAX
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.files import read_state_file, replace_file
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import from_json, to_json
from pykraft.protocol.messages.quorum_state_data import QuorumStateData

FILE_NAME = "quorum-state"
_DATA_VERSION = "data_version"
_EPOCH = "leaderEpoch"
_NO_SUCCESSOR = (
    "leader epoch {} is the last one, so no leader can be elected; elections do not lead there, but a false Vote or"
    " BeginQuorumEpoch does. Remove this file to continue after the last epoch of the log, and the directory"
    " __cluster_metadata-0 of brokers that do not follow then: they copy it again"
)


def read_quorum_state(directory: Path) -> QuorumStateData | None:
    """Read `quorum-state` in `directory`, or return None if it is missing.

    Raises `LogStateError` for a file that cannot be parsed or whose epoch is the last possible one, OSError.
    """
    path = directory / FILE_NAME
    text = read_state_file(path)
    if text is None:
        return None
    try:
        state = decode_json(text.partition("\n")[0].encode(), json.loads)
        if not isinstance(state, dict) or not isinstance(state.get(_DATA_VERSION), int):
            raise ValueError(f"it has no {_DATA_VERSION}")
        if isinstance(state.get(_EPOCH), int) and state[_EPOCH] >= LEADER_EPOCH_MAX:
            raise LogStateError(path, _NO_SUCCESSOR.format(state[_EPOCH]))
        return from_json(QuorumStateData, state, state.pop(_DATA_VERSION))
    except (ProtocolError, ValueError) as error:
        reason = f"is not a quorum state: {error}; restore it, or this node may vote twice in one epoch"
        raise LogStateError(path, reason) from error


def write_quorum_state(directory: Path, state: QuorumStateData, version: int = 0) -> None:
    """Replace `quorum-state` atomically and durably.

    `version` is the data version: Kafka 3.4 to 3.8 read only 0. Raises OSError, and EncodeError for a state
    that the version cannot hold.
    """
    fields = to_json(state, version) | {_DATA_VERSION: version}
    replace_file(directory / FILE_NAME, json.dumps(fields, separators=(",", ":")))
