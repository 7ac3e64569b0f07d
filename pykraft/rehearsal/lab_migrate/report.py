"""The report of a lab migration, with its stages, message counts and check results."""

from dataclasses import asdict, dataclass, field
from typing import Any

from pykraft.common.wording import some_lines
from pykraft.lab.clients import Accounts
from pykraft.lab.quorum import PYKRAFT

DETAILS_SHOWN_MAX = 10


@dataclass(slots=True)
class RunStage:
    """A stage of a lab migration. `seconds` is None until the stage has finished."""

    name: str
    seconds: float | None = None
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """The outcome of one check of a lab migration. `problems` is empty if the check passed."""

    name: str
    problems: tuple[str, ...] = ()
    detail: str = ""

    @property
    def passed(self) -> bool:
        """Whether the check found no problem."""
        return not self.problems


@dataclass(slots=True)
class Report:
    """The stages, measurements and check results of a lab migration, filled in as it proceeds."""

    controllers: tuple[str, ...]
    """The implementation of each controller: `pykraft`, or an Apache Kafka version."""
    kafka: str
    brokers: int
    folder: str
    left_out: dict[str, str] = field(default_factory=dict)
    stages: list[RunStage] = field(default_factory=list)
    driver: list[tuple[str, float]] = field(default_factory=list)
    copied_records: int | None = None
    copy_ms: float | None = None
    leaders_moved: int | None = None
    leaders_moved_s: float | None = None
    isr_restored_s: float | None = None
    without_controller_s: float | None = None
    """The failover time after the active controller was killed, if there are several controllers."""
    messages: Accounts | None = None
    """The message counts of the Java producer and consumer."""
    librdkafka: Accounts | None = None
    """The counts of the librdkafka clients, which run if confluent-kafka is installed."""
    zookeeper_facts: int = 0
    image_facts: int = 0
    zookeeper_writes: int = 0
    claim: dict[str, Any] = field(default_factory=dict)
    checks: list[Check] = field(default_factory=list)
    failure: str | None = None

    @property
    def passed(self) -> bool:
        """Whether the run finished and all checks passed."""
        return self.failure is None and bool(self.checks) and all(check.passed for check in self.checks)

    def to_json(self) -> dict[str, Any]:
        """Return the report for --json. `controller` summarizes `controllers` as pykraft, kafka or mixed."""
        content = asdict(self)
        content["driver"] = [{"state": state, "at_s": at_s} for state, at_s in self.driver]
        content["checks"] = [
            asdict(check) | {"passed": check.passed, "problems": list(check.problems)} for check in self.checks
        ]
        kinds = {PYKRAFT if each == PYKRAFT else "kafka" for each in self.controllers}
        return content | {"controller": kinds.pop() if len(kinds) == 1 else "mixed", "passed": self.passed}

    @property
    def controller_name(self) -> str:
        """The display name of the controller or the quorum."""
        if len(self.controllers) == 1:
            (implementation,) = self.controllers
            return PYKRAFT if implementation == PYKRAFT else f"Kafka's {implementation} controller"
        return f"{len(self.controllers)} controllers ({', '.join(dict.fromkeys(self.controllers))})"

    @property
    def headline(self) -> str:
        """A one-line description of the migration."""
        return f"Migration of {self.brokers} Kafka {self.kafka} brokers from ZooKeeper to {self.controller_name}"

    def to_text(self) -> str:
        """Return the report as text."""
        lines = [self.headline]
        lines += [f"  without {what}: {reason}" for what, reason in self.left_out.items()]
        lines += ["", "stages"]
        for stage in self.stages:
            took = "  failed" if stage.seconds is None else f"{stage.seconds:6.1f} s"
            lines.append(f"  {took}  {stage.name}{_colon(stage.detail)}")
        lines += self.figures()
        lines += ["", "checks"]
        for check in self.checks:
            lines.append(f"  {'ok    ' if check.passed else 'FAILED'}  {check.name}{_colon(check.detail)}")
            lines += [f"            {problem}" for problem in some_lines(check.problems, DETAILS_SHOWN_MAX)]
        if self.failure:
            lines += ["", f"FAILED: {self.failure}"]
        lines += ["", "passed" if self.passed else f"NOT passed; logs in {self.folder}"]
        return "\n".join(lines)

    def figures(self) -> list[str]:
        """Return the measurements as lines of text."""
        lines = []
        if self.driver:
            lines += ["", "migration driver"]
            lines += [f"  {at_s:6.1f} s  {state}" for state, at_s in self.driver]
        if self.copy_ms is not None:
            lines += ["", f"copy         {self.copied_records} records in {self.copy_ms:.0f} ms"]
        if self.leaders_moved_s is not None:
            lines.append(f"broker kill  leaders moved after {self.leaders_moved_s:.1f} s")
        if self.isr_restored_s is not None:
            lines.append(f"             ISRs complete {self.isr_restored_s:.1f} s after the restart")
        if self.without_controller_s is not None:
            lines.append(f"controller   new leader {self.without_controller_s:.1f} s after the kill")
        lines += self._messages_text()
        if self.image_facts:
            lines.append(
                f"ZooKeeper    {self.zookeeper_facts} values, metadata log {self.image_facts} values, "
                f"{self.zookeeper_writes} fenced writes"
            )
        lines += [f"{path:<17} {value}" for path, value in self.claim.items()]
        return lines

    def _messages_text(self) -> list[str]:
        if self.messages is None:
            return []
        m = self.messages
        return [
            f"messages     {m.sent} sent, {m.acked} acknowledged, {m.received} received",
            f"             {m.lost} lost, {m.duplicated} duplicated, {m.out_of_order} out of order",
            f"             longest wait for an acknowledgement {m.longest_stall_ms} ms",
        ]


def _colon(text: str) -> str:
    return f": {text}" if text else ""
