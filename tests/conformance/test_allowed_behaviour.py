"""Mandatory conformance cases tolerate differences from Kafka that no broker or client depends on.

The controller shuffles ISRs, elects other eligible leaders, reorders results and lists extra endpoints.
"""

import random

import pytest

import pykraft.testing
from pykraft.conformance.report import Verdict
from pykraft.conformance.terminal import details
from pykraft.core.controller.partition_change import PartitionChangeBuilder
from pykraft.protocol.messages.fetch_response import NodeEndpoint
from tests.conformance.controller_runs import CASES, RELEASE, run_case
from tests.conformance.history_runs import assert_no_failure, history_results

IN_CI = ("C-ELE-02", "C-ELE-09", "C-HB-16", "C-ISR-04", "C-FET-17")
OF_PARTITIONS = ("C-HB", "C-SHD", "C-ISR", "C-ELE", "C-DIR", "C-CLU")

pytestmark = pytest.mark.integration


@pytest.fixture
def controller(monkeypatch):
    """A controller that shuffles ISRs, elects any eligible replica, reorders results and lists extra endpoints."""
    shuffle, build = random.Random(1).shuffle, PartitionChangeBuilder.build

    def builds_otherwise(builder, topic_id, number, partition, *arguments, **targets):
        built = build(builder, topic_id, number, partition, *arguments, **targets)
        if built is not None and (record := built.message).isr:
            record.isr = list(record.isr)
            shuffle(record.isr)
            if record.leader >= 0 and partition.leader not in record.isr:
                record.leader = record.isr[0]
        return built

    def reorders_results(_, response):
        for topic in response.topics:
            topic.partitions.reverse()
            for partition in topic.partitions:
                shuffle(partition.isr)

    def lists_more_nodes(_, response):
        if response.node_endpoints:
            response.node_endpoints = [NodeEndpoint(77, "127.0.0.1", 9), *response.node_endpoints]

    monkeypatch.setattr(PartitionChangeBuilder, "build", builds_otherwise)
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as c:
        c.on("AlterPartition", change=reorders_results, times=None, optional=True)
        c.on("Fetch", change=lists_more_nodes, times=None, optional=True)
        yield c


@pytest.mark.parametrize(
    "case",
    [
        pytest.param(case, id=case.id, marks=[] if case.id in IN_CI else [pytest.mark.nightly])
        for case in CASES
        if case.level == "MUST" and (case.id in IN_CI or case.id.startswith(OF_PARTITIONS))
    ],
)
def test_mandatory_cases_pass_if_a_controller_differs_from_kafka_only_in_permitted_ways(controller, case):
    result = run_case([controller], RELEASE, case)
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))


def test_the_case_of_stale_broker_epochs_passes_if_a_controller_reorders_the_isr_of_some_partitions(monkeypatch):
    build = PartitionChangeBuilder.build

    def reverses_odd_partitions(builder, topic_id, number, *arguments, **targets):
        built = build(builder, topic_id, number, *arguments, **targets)
        if built is not None and built.message.isr and number % 2:
            built.message.isr = built.message.isr[::-1]
        return built

    monkeypatch.setattr(PartitionChangeBuilder, "build", reverses_odd_partitions)
    (case,) = (each for each in CASES if each.id == "C-ISR-09")
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as c:
        result = run_case([c], RELEASE, case)
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))


@pytest.mark.parametrize("names", [["reassignments"], pytest.param([], marks=pytest.mark.nightly)], ids=["one", "all"])
def test_the_generated_histories_pass_if_a_controller_differs_from_kafka_only_in_permitted_ways(controller, names):
    assert_no_failure(history_results(controller, *names))
