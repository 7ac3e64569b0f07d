"""A stub target and made-up conformance cases that pass, fail, warn and skip, for testing the runner."""

from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager

from pykraft.conformance.case import FailedError, Group, Level, Option, SkippedError, expect, on
from pykraft.conformance.report import Target
from pykraft.conformance.wire import Sent
from pykraft.core.controller.releases import Release
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData

GROUP = Group["Nothing"]("C-MUP", "made up <for tests>")
MUTANT = on("ApiVersions", close=True)
MARKUP = "<script>alert('&')</script> | *bold* \x00"


class Nothing:
    """A stub target that describes itself as a Kafka 3.9 controller."""

    release = Release(3, 9)

    def __init__(self, name: str = "kafka") -> None:
        self.name = name
        self.tested: list[str] = []
        self.leader_epoch = 1
        self.session_s = 9.0

    @asynccontextmanager
    async def case(self) -> AsyncIterator[Iterable[Sent]]:
        yield [Sent(0.1, 1, True, b"\0\0\0\1x"), Sent(0.2, 1, False, b"")]

    async def prepare(self, cases) -> None:
        pass

    def take_exit(self) -> None:
        pass

    def require_apis(self, case) -> None:
        """Do nothing, because the stub pretends to support every API."""

    async def facts(self) -> Target:
        return Target("controller", 1, "127.0.0.1:9093", "cluster", self.name, "3.9", 21, {18: (0, 4)})


def _add(
    id_: str, level: Level = Level.MUST, since: str = "3.4", needs: Option | None = None, **outcome: object
) -> None:
    @GROUP.case(f"C-MUP-{id_}", level, f"it {MARKUP}", source="Source.java", mutant=MUTANT, since=since, needs=needs)
    async def check(target: Nothing) -> None:
        target.tested.append(id_)
        if "error" in outcome:
            raise outcome["error"]  # type: ignore[misc]  # this entry is an exception
        if "code" in outcome:
            expect(BrokerHeartbeatResponseData(error_code=ErrorCode.NOT_CONTROLLER), error_code=outcome["code"])


_add("01")
_add("02", code=ErrorCode.NONE)
_add("03", Level.SHOULD, error=FailedError("this", MARKUP))
_add("04", Level.KAFKA)
_add("05", error=SkippedError("not here"))
_add("06", since="4.0")
_add("07", needs=Option.DISRUPTIVE)
