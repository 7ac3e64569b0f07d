"""Records the processes of a lab that is left running in a state file, so that commands can stop and start them."""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.documents import read_json
from pykraft.common.formats import check_format_version
from pykraft.common.path_checks import exists
from pykraft.common.polling import poll
from pykraft.common.user_files import TEXT_BYTES_MAX, UserFileError
from pykraft.common.wording import listed
from pykraft.common.written_files import write_private
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.lab.guard import start_time
from pykraft.lab.nodes import Node, PykraftNode
from pykraft.lab.process import EventProcess, Process

STATE_FILE: Final = "lab.json"
FORMAT: Final = 1
"""The format version of STATE_FILE, under the key `format`. The key `version` is the Kafka release."""
STOP_TIMEOUT_S: Final = 30.0
_LAST: Final = {"controller": 1, "zookeeper": 2}


class _Entry(msgspec.Struct):
    name: str
    pid: Annotated[int, msgspec.Meta(gt=0)]
    began: str | None
    address: str = ""
    command: list[str] = []
    """Empty in the file of a release that could not restart a node."""
    is_pykraft: bool = False


class _State(msgspec.Struct):
    processes: list[_Entry]
    format: int = FORMAT
    version: object = None


def leave_running(lab: Lab) -> Path:
    """Detach the running nodes from the lab, list them in STATE_FILE, and return the path of that file."""
    entries = [_released(node) for node in lab.nodes.values() if node.process.running]
    _write(path := lab.folder / STATE_FILE, _State(entries, version=lab.version))
    return path


def _released(node: Node) -> _Entry:
    pid = node.process.pid
    entry = _Entry(node.name, pid, start_time(pid), node.address, node.process.command, isinstance(node, PykraftNode))
    node.process.release()
    return entry


def end_node(directory: Path, name: str, *, kill: bool) -> bool:
    """Stop or kill one node of a running lab, and return whether it ran. Raises LabError, FormatVersionError."""
    return _stop(_named(_read(directory / STATE_FILE), name), kill=kill)


def restart_node(directory: Path, name: str) -> Node:
    """Stop a node if it runs, start it with its data and its port, and wait until that port is open.

    The node is left running. Raises LabError, FormatVersionError.
    """
    path = directory / STATE_FILE
    entry, folder = _named(_read(path), name), directory.absolute() / name
    if not entry.command:
        raise LabError(f"{path} lacks the command of {name}: start a new lab with this release of pykraft")
    _stop(entry)
    kind, process = (PykraftNode, EventProcess) if entry.is_pykraft else (Node, Process)
    node = kind(process(name, entry.command, folder), HostPort.parse(entry.address).port, folder).start()
    state = _read(path)  # Another node may have been restarted meanwhile.
    state.processes = [_released(node) if each.name == name else each for each in state.processes]
    _write(path, state)
    return node


def _named(state: _State, name: str) -> _Entry:
    entries = {entry.name: entry for entry in state.processes}
    if name not in entries:
        raise LabError(f"the lab has no node {name!r}: its nodes are {listed(entries)}")
    return entries[name]


def end(directory: Path) -> list[str]:
    """Stop the processes that were left running in `directory`, and return their names.

    Brokers stop first, while the controller can still move their leaders, and ZooKeeper stops last. A pid that now
    belongs to another process is left alone. Raises LabError, FormatVersionError.
    """
    path = directory / STATE_FILE
    entries = sorted(_read(path).processes, key=lambda entry: _LAST.get(entry.name.partition("-")[0], 0))
    stopped = [entry.name for entry in entries if _stop(entry)]
    path.unlink()
    return stopped


def _write(path: Path, state: _State) -> None:
    """Write the file for its owner only, because a command can hold passwords."""
    write_private(path, msgspec.json.format(msgspec.json.encode(state), indent=1) + b"\n")


def _read(path: Path) -> _State:
    if not exists(path):
        raise LabError(f"no lab is running in {path.parent}: {path} does not exist")

    def decode(data: bytes) -> _State:
        content = msgspec.json.decode(data, type=dict[str, object])
        check_format_version(content.get("format"), FORMAT, str(path))
        return _State(msgspec.convert(content.get("processes"), list[_Entry]), version=content.get("version"))

    try:
        return read_json(path, "the state of a lab", decode, TEXT_BYTES_MAX)
    except UserFileError as error:
        raise LabError(f"{error}; if the file is corrupt, stop the lab's processes by hand") from None


def _stop(entry: _Entry, *, kill: bool = False) -> bool:
    """End a process, and return whether it ran."""
    if entry.began is None or start_time(entry.pid) != entry.began:
        return False
    with suppress(ProcessLookupError):  # The process may exit by itself right now; the others must still be stopped.
        for number in [signal.SIGKILL] if kill else [signal.SIGTERM, signal.SIGKILL]:
            os.kill(entry.pid, number)
            if poll(lambda: start_time(entry.pid) != entry.began, STOP_TIMEOUT_S):
                return True
        raise LabError(f"{entry.name} (pid {entry.pid}) is still running {STOP_TIMEOUT_S:.0f} s after SIGKILL")
    return True
