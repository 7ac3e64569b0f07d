"""Tests disk fault rules, and how a controller behaves when its disk fails."""

from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

import pykraft.testing
from pykraft.faults.disk import disk_rule
from pykraft.faults.errors import FaultError
from pykraft.faults.rule import Rules
from pykraft.testing import Controller, ControllerError
from pykraft.testing.controllers.simulated_group import simulated_brokers


@pytest.fixture
def c() -> Iterator[Controller]:
    with pykraft.testing.controller(seed=1) as handle:
        yield handle


@pytest.mark.integration
@pytest.mark.parametrize(("op", "error"), [("append", "ENOSPC"), ("fsync", "EIO")])
def test_a_controller_whose_log_cannot_be_written_ends_and_can_be_restarted(c: Controller, op: Any, error: str) -> None:
    """The periodic NoOpRecord, written twice a second, triggers the disk fault."""
    c.wait(lambda image: image.offset > 0)
    rule = c.on_disk(op, error=error)
    c.wait_end()
    assert [operation.step.value for operation in rule.met] == [op]
    with pytest.raises(ControllerError, match="the metadata log cannot be written"):
        c.read(lambda image: image.offset)
    c.restart()
    assert c.read(lambda image: image.offset) > 0


@pytest.mark.integration
def test_an_injected_disk_error_does_not_hide_a_later_crash_with_another_cause(monkeypatch: pytest.MonkeyPatch) -> None:
    async def crash(*_: object) -> None:
        raise KeyError("not the disk")

    with ExitStack() as stack:
        c = stack.enter_context(pykraft.testing.controller(seed=1))
        c.on_disk("append", error="ENOSPC")
        c.wait_end()
        c.restart()
        monkeypatch.setattr("pykraft.server.writer.Writer._commit", crash)
        c.wait_end()
        with pytest.raises(ControllerError, match="not the disk"):
            stack.close()


@pytest.mark.integration
def test_a_slow_fsync_delays_the_response_to_a_broker_registration(c: Controller) -> None:
    c.on_disk("fsync", delay_s=0.1, times=None)
    with simulated_brokers(c, [2]):
        registration = c.wait_request("BrokerRegistration", broker=2)
    assert registration.duration_s is not None
    assert registration.duration_s >= 0.1


def test_a_disk_rule_selects_files_by_path_pattern(c: Controller) -> None:
    rule = c.on_disk("replace", "*/quorum-state", delay_s=0.001)
    c.restart()
    assert [operation.path.name for operation in rule.met] == ["quorum-state"]


@pytest.mark.parametrize(
    ("op", "options", "message"),
    [
        ("fsnc", {"error": "EIO"}, "'fsnc' is not a known disk operation: did you mean 'fsync'?"),
        ("fsync", {"error": "EOI"}, "'EOI' is not a known disk error: did you mean 'EIO'?"),
        ("fsync", {}, "the rule does nothing: give error, delay_s or hold"),
        ("fsync", {"hold": True, "tims": 2}, "'tims' is not a known option: did you mean 'times'?"),
    ],
)
def test_a_disk_rule_with_invalid_options_is_refused(op: str, options: dict[str, Any], message: str) -> None:
    with pytest.raises(FaultError, match=message.replace("?", r"\?")):
        disk_rule(Rules(), op, **options)
