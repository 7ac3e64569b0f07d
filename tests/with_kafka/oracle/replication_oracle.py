"""Runs Kafka's ReplicationControlManager and related classes in a Java process, one operation at a time."""

import json
import shutil
import subprocess
from pathlib import Path
from types import TracebackType
from typing import Any, Final, NamedTuple, Self

from pykraft.lab import jars
from pykraft.protocol import jsonconv
from pykraft.protocol.api import message_class
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import ApiMessageAndVersion
from tests.support.jvm import quick_java

FOLDER: Final = Path(__file__).parent / "replication"
COMPILE_TIMEOUT_S: Final = 120


class Answer(NamedTuple):
    """The result of one operation: an error code, the JSON of the response, the records in their order."""

    error: int
    response: dict[str, Any] | None
    records: list[ApiMessageAndVersion]
    more: bool


def _release_source(version: str) -> Path:
    """Return the Release.java adapter of the latest Kafka release that is not after `version`."""

    def number(text: str) -> list[int]:
        return [int(part) for part in text.split(".")]

    return max(
        (path for path in FOLDER.glob("*/Release.java") if number(path.parent.name) <= number(version)),
        key=lambda path: number(path.parent.name),
    )


class ReplicationOracle:
    """Runs the controller managers of one Kafka release in a Java process. As a context manager it ends the process."""

    def __init__(self, version: str, folder: Path) -> None:
        jars.ensure(version)
        libs = jars.class_path(version)
        sources = [
            *(FOLDER / f"{name}.java" for name in ("ReplicationOracle", "Managers")),
            _release_source(version),
        ]
        javac = shutil.which("javac") or str(Path(jars.java()).with_name("javac"))
        quick_start = [f"-J{option}" for option in quick_java()[1:]]
        done = subprocess.run(
            [javac, *quick_start, "-nowarn", "-proc:none", "-d", str(folder), "-cp", libs, *map(str, sources)],
            capture_output=True,
            text=True,
            timeout=COMPILE_TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        self._log = (folder / "stderr").open("wb")
        self._process = subprocess.Popen(
            [*quick_java(), "-Xmx256m", "-cp", f"{folder}:{libs}", "org.apache.kafka.controller.ReplicationOracle"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            encoding="utf-8",
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()
        self._process.communicate()
        self._log.close()

    def do(self, api: str, **arguments: Any) -> Answer:
        """Run one operation in Kafka's managers, which also replay the resulting records."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(json.dumps({"api": api, **arguments}) + "\n")
        self._process.stdin.flush()
        line = self._process.stdout.readline()
        while line and not line.startswith("{"):
            line = self._process.stdout.readline()
        assert line, Path(self._log.name).read_text()[-2000:]
        found = json.loads(line)
        written = [
            ApiMessageAndVersion(
                jsonconv.from_json(message_class(record["name"]), record["value"], record["version"]), record["version"]
            )
            for record in found["records"]
        ]
        return Answer(found.get("error", 0), found.get("response"), written, found.get("more", False))

    def ask(self, request: Message, version: int) -> Answer:
        """Send a request to the manager that handles it."""
        name = type(request).__name__.removesuffix("RequestData")
        return self.do(name, version=version, request=jsonconv.to_json(request, version))

    def replay(self, written: list[ApiMessageAndVersion]) -> None:
        """Make Kafka's managers replay records that the test supplies."""
        self.do(
            "replay",
            records=[
                {"name": type(m).__name__, "version": version, "value": jsonconv.to_json(m, version)}
                for m, version in written
            ],
        )
