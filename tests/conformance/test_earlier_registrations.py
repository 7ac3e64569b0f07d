"""The cases about registrations notice a controller that is wrong only for a broker id which it knows already."""

from unittest.mock import patch

import pytest

import pykraft.testing
from pykraft.conformance.controller.migration import steps
from pykraft.conformance.report import Verdict
from pykraft.core.controller import registration
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.server.handlers import broker_heartbeat, broker_registration
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance.controller_runs import CASES, RELEASE, run_case
from tests.conformance.migration_runs import migrating, run_cases

pytestmark = pytest.mark.integration


def test_a_controller_fails_if_it_credits_a_registration_with_the_heartbeats_of_an_earlier_one(monkeypatch):
    def heartbeat(ctx, request, process=broker_heartbeat.process_broker_heartbeat):
        heard_epochs[request.broker_id] = request.broker_epoch
        return process(ctx, request)

    def register(ctx, request, register=broker_registration.register_broker):
        existing = ctx.image.brokers.get(request.broker_id)
        if existing and heard_epochs.get(existing.id, existing.epoch) < existing.epoch:
            raise ApiError(ErrorCode.DUPLICATE_BROKER_REGISTRATION, "This id has sent a heartbeat.")
        return register(ctx, request)

    heard_epochs = {}
    monkeypatch.setattr(broker_heartbeat, "process_broker_heartbeat", heartbeat)
    monkeypatch.setattr(broker_registration, "register_broker", register)
    (case,) = (each for each in CASES if each.id == "C-REG-10")
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as c:
        assert run_case([c], RELEASE, case).verdict is Verdict.FAIL


def test_a_controller_fails_if_a_zookeeper_mode_broker_can_restart_in_kraft_mode_before_the_copy(monkeypatch):
    def check_mode(ctx, request, check_mode=registration._check_mode):
        if request.broker_id not in ctx.image.brokers:
            check_mode(ctx, request)

    monkeypatch.setattr(registration, "_check_mode", check_mode)
    zookeeper = FakeZooKeeper()
    takeover = next(index for index, each in enumerate(steps.STEPS) if each.case.id == "C-MIG-06")
    with patch.object(steps, "STEPS", steps.STEPS[:takeover]), migrating(zookeeper, RELEASE) as c:
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-03"], timeout_s=30, quiet_s=0.01)
    assert result.verdict is Verdict.FAIL
