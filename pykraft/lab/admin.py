"""Runs Kafka's AdminClient and command-line tools in one long-lived JVM, to avoid a JVM start per call.

`java/AdminShell.java` defines the operations and their JSON format.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple, Self

from pykraft.lab import jars, tools
from pykraft.lab.errors import LabError
from pykraft.lab.jvm import client_command
from pykraft.lab.process import JsonProcess

CALL_TIMEOUT_S = 90.0


class AdminError(LabError):
    """The cluster rejected an operation. `error` is Kafka's error name, such as TOPIC_ALREADY_EXISTS."""

    def __init__(self, operation: str, error: str, message: str) -> None:
        self.operation, self.error = operation, error
        super().__init__(f"{operation}: {error}: {message}")


class ToolResult(NamedTuple):
    """The exit code and the output of a tool."""

    code: int
    stdout: str
    stderr: str


class AdminShell:
    """A JVM with an AdminClient for one cluster. `call` runs an admin operation, and `tool` runs a Kafka tool."""

    def __init__(
        self,
        folder: Path,
        bootstrap: str,
        *,
        version: str = jars.DEFAULT_VERSION,
        config: Mapping[str, str] | None = None,
        name: str = "admin",
    ) -> None:
        """Prepare the JVM without starting it.

        `bootstrap` is bootstrap.servers, and `config` has further client settings.
        """
        settings = {
            "bootstrap.servers": bootstrap,
            "default.api.timeout.ms": "50000",
            "request.timeout.ms": "20000",
            "reconnect.backoff.max.ms": "500",
            **(config or {}),
        }
        self.process = JsonProcess(name, client_command(version, folder / name, "AdminShell", settings), folder / name)
        self._version = version
        self._calls = 0

    def start(self) -> Self:
        """Start the JVM; the first call waits for it. Raises LabError."""
        self.process.start()
        return self

    def close(self) -> None:
        """Kill the JVM and close its pipes, even if a tool has already made it exit."""
        self.process.kill()

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def call(self, operation: str, /, **arguments: Any) -> Any:
        """Run an operation and return its result.

        Raises AdminError if the cluster rejects the operation, and LabError if there is no response.
        """
        self._calls += 1
        number, since = self._calls, len(self.process.events)
        self.process.send({"id": number, "op": operation, **arguments})
        reply = self.process.wait_event(
            lambda event: event.get("id") == number, f"responded to {operation}", CALL_TIMEOUT_S, since=since
        )
        if "error" in reply:
            raise AdminError(operation, reply["error"], reply["message"])
        return reply["result"]

    def tool(self, main: str, *arguments: str) -> str:
        """Run the main method of a tool in this JVM and return its stdout. Raises LabError if it fails."""
        done = self.run_tool(main, *arguments)
        if done.code:
            raise LabError(f"{main} {' '.join(arguments)} exited with code {done.code}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def run_tool(self, main: str, *arguments: str) -> ToolResult:
        """Run the main method of a tool in this JVM. A non-zero exit code is returned, not raised."""
        result = self.call("tool", main=tools.main_class(main, self._version), args=list(arguments))
        return ToolResult(result["exit"], result["stdout"], result["stderr"])
