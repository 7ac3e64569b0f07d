"""Records the processes of a lab that is left running in a state file, so that `lab down` can stop them."""

from __future__ import annotations

import json
import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final

import msgspec

from pykraft.common.documents import read_json
from pykraft.common.formats import check_format_version
from pykraft.common.polling import poll
from pykraft.common.user_files import TEXT_BYTES_MAX, UserFileError
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.lab.guard import start_time

STATE_FILE: Final = "lab.json"
FORMAT: Final = 1
"""The format version of STATE_FILE, under the key `format`. The key `version` is the Kafka release."""
STOP_TIMEOUT_S: Final = 30.0
_LAST: Final = {"controller": 1, "zookeeper": 2}


class _Entry(msgspec.Struct):
    name: str
    pid: Annotated[int, msgspec.Meta(gt=0)]
    began: str | None


def leave_running(lab: Lab) -> Path:
    """Detach the running nodes from the lab, list them in STATE_FILE, and return the path of that file."""
    entries = []
    for node in lab.nodes.values():
        if node.process.running:
            pid = node.process.pid
            entries.append({"name": node.name, "pid": pid, "began": start_time(pid), "address": node.address})
            node.process.release()
    path = lab.folder / STATE_FILE
    path.write_text(json.dumps({"format": FORMAT, "version": lab.version, "processes": entries}, indent=1) + "\n")
    return path


def end(directory: Path) -> list[str]:
    """Stop the processes that were left running in `directory`, and return their names.

    Brokers stop first, while the controller can still move their leaders, and ZooKeeper stops last. A pid that now
    belongs to another process is left alone. Raises LabError, FormatVersionError.
    """
    path = directory / STATE_FILE
    stopped = []
    for entry in sorted(_read(path), key=lambda entry: _LAST.get(entry.name.partition("-")[0], 0)):
        if entry.began is not None and start_time(entry.pid) == entry.began:
            _stop(entry)
            stopped.append(entry.name)
    path.unlink()
    return stopped


def _read(path: Path) -> list[_Entry]:
    if not path.exists():
        raise LabError(f"no lab is running in {path.parent}: {path} does not exist")

    def decode(data: bytes) -> list[_Entry]:
        content = msgspec.json.decode(data, type=dict[str, object])
        check_format_version(content.get("format"), FORMAT, str(path))
        return msgspec.convert(content.get("processes"), list[_Entry])

    try:
        return read_json(path, "the state of a lab", decode, TEXT_BYTES_MAX)
    except UserFileError as error:
        raise LabError(f"{error}; if the file is corrupt, stop the lab's processes by hand") from None


def _stop(entry: _Entry) -> None:
    with suppress(ProcessLookupError):  # The process may exit by itself right now; the others must still be stopped.
        for number in (signal.SIGTERM, signal.SIGKILL):
            os.kill(entry.pid, number)
            if poll(lambda: start_time(entry.pid) != entry.began, STOP_TIMEOUT_S):
                return
        raise LabError(f"{entry.name} (pid {entry.pid}) is still running {STOP_TIMEOUT_S:.0f} s after SIGKILL")
