"""Kafka's controller and brokers parse some config values differently, and pykraft reproduces both behaviours."""

import pytest

import pykraft
from pykraft import testing
from pykraft.common.java.text import is_true
from pykraft.config.values import is_enabled
from pykraft.core.controller.configs.topic_values import topic_integer


@pytest.mark.parametrize(
    ("text", "for_controller", "for_broker"),
    [("TRUE", True, True), ("true ", False, True), ("true\u00a0", False, False), ("yes", False, False)],
)
def test_a_broker_trims_whitespace_around_a_boolean_config_and_a_controller_does_not(text, for_controller, for_broker):
    assert (is_true(text), is_enabled(text)) == (for_controller, for_broker)


@pytest.mark.parametrize(
    ("text", "value"), [(" +2\n", 2), ("\u0662", 2), ("1_0", None), ("2\u00a0", None), ("4294967298", None), ("", None)]
)
def test_an_int_topic_config_is_parsed_with_javas_syntax_and_32_bit_range(text, value):
    assert topic_integer({"min.insync.replicas": text}, "min.insync.replicas") == value


@pytest.mark.integration
def test_diagnose_treats_unclean_election_as_disabled_if_its_value_is_true_plus_a_trailing_space(tmp_path):
    with testing.controller(data_directory=tmp_path) as c, testing.simulated_brokers(c, 2):
        for name, value in ("plain", "true"), ("padded", "true "):
            c.create_topic(name, assignments=[[2, 3]], configs={"unclean.leader.election.enable": value})
    findings = pykraft.open_log(tmp_path).diagnose(risks=True)
    assert [each.topic for each in findings if each.kind == "unclean-election-enabled"] == ["plain"]
