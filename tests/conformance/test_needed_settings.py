"""A failure that a broker setting can cause names that setting, and the manual lists the settings that cases need."""

import re
from functools import partial

import pytest
import trio

from pykraft.config.kafka_config import KafkaConfig
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.replicas import isr_of
from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.case import Group, Level, defect, on
from pykraft.conformance.report import Verdict, outcome
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance.broker_mutants import AT_ONCE, at_once
from tests.conformance.broker_runs import RELEASE, run_cases
from tests.conformance.simulated import SimulatedProcess
from tools.generators.conformance_settings import PAGE

pytestmark = pytest.mark.integration

SLOW_TO_SHRINK = defect("has_the_default_lag_limit")
NAMED = {
    "B-ISR-02": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=1500"),
    "B-ISR-03": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=1500"),
    "B-ISR-10": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=1500"),
    "B-APP-15": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=1500"),
    "Z-STP-06": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=400"),
    "Z-STP-14": (SLOW_TO_SHRINK, "replica.lag.time.max.ms=400"),
    "B-HB-09": ({"gives_up": "BrokerHeartbeat", "after": ""}, "controller.socket.timeout.ms=1000"),
    "B-REG-08": (on("BrokerRegistration", change={"error_code": "NONE"}), "registration.timeout.ms=3000"),
}
"""For each case, a fault that imitates a broker with a longer timing, and the setting that the failure must name."""


def test_a_case_that_fails_for_a_broker_with_longer_timings_names_the_setting_and_its_value(tmp_path):
    """An overloaded machine can fail a case before its fault takes effect. Such a case runs once more, alone."""

    async def problem(id_, width):
        fault, setting = NAMED[id_]
        (result,) = (await run_cases(tmp_path / f"{id_}-{width}", id_, fault, quiet_s=1.0, attempts=1)).results
        assert result.verdict is not Verdict.PASS, id_
        is_named = result.verdict is Verdict.FAIL and setting in (result.reason or "")
        return None if is_named else f"{result.verdict}: {outcome(result)}"

    problems = dict.fromkeys(NAMED)
    for width in (AT_ONCE, 1):
        found = at_once((partial(problem, id_, width) for id_ in problems), width)
        problems = {id_: text for id_, text in zip(problems, found, strict=True) if text}
    assert not problems


def test_a_wrong_isr_is_not_blamed_on_the_lag_limit(tmp_path):
    def keeps_no_member(request):
        for partition in (each for topic in request.message.topics for each in topic.partitions):
            if PEER_ID not in isr_of(partition):
                partition.new_isr_with_epochs = []

    fault = on("AlterPartition", change_request=keeps_no_member)
    (result,) = trio.run(run_cases, tmp_path, "B-ISR-02", fault, 10.0, 1.0).results
    assert ([row.field for row in result.rows], result.reason) == (["new ISR of AlterPartition"], None)


@pytest.mark.parametrize(("stage", "is_named"), [(Broker.registering, True), (Broker.serving, False)])
async def test_an_exit_names_the_registration_timeout_only_while_the_suite_holds_the_registration(
    tmp_path, nursery, stage, is_named
):
    async def exits(broker):
        await stage(broker)
        await broker.settings.process.kill()

    async def exits_during_a_wait(broker):
        await exits(broker)
        await broker.next("AlterPartition")

    group = Group[Broker]("B-END", "exits")
    for number, check in enumerate([exits_during_a_wait, exits], 1):
        group.case(f"B-END-0{number}", Level.MUST, "", source="", mutant=defect(""))(check)
    process = SimulatedProcess(nursery, str(RELEASE), quiet_s=3)
    async with Broker.started(Settings(process, tmp_path, RELEASE, timeout_s=60)) as broker:
        results = await run([group], broker, Selection(), attempts=1)
    texts = [f"{outcome(each)} {each.reason}" for each in results if each.verdict is Verdict.FAIL]
    assert ["initial.broker.registration.timeout.ms=600000" in text for text in texts] == [is_named] * 2


@pytest.mark.parametrize(("kind", "column"), [(Broker, 1), (ZkBroker, 2)], ids=["kraft", "zookeeper"])
async def test_the_manual_lists_each_timing_and_size_of_the_properties_file(tmp_path, nursery, kind, column):
    zookeeper = FakeZooKeeper() if kind is ZkBroker else None
    process = SimulatedProcess(nursery, str(RELEASE), zookeeper=zookeeper, quiet_s=3)
    async with kind.started(Settings(process, tmp_path, RELEASE, zookeeper=zookeeper)) as broker:
        await broker.start()
    properties = KafkaConfig.read(tmp_path / "server.properties")
    written = {key: properties[key] for key in properties if key.endswith((".ms", ".size"))}
    del written["group.initial.rebalance.delay.ms"]  # Every test broker gets it, and no case has a consumer group.
    rows = re.findall(r"^\| `([a-z.]+)` \| (\d+) \| (\d+) \|", PAGE.read_text("utf-8"), re.MULTILINE)
    assert written == {row[0]: row[column] for row in rows}
