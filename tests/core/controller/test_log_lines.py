"""Each log line goes to the logger that Kafka uses for its subject."""

import logging

import pytest

from pykraft.core.controller.log_lines import kafka_logger


@pytest.mark.parametrize(
    ("name", "level", "expected"),
    [
        ("pykraft.server.quorum", logging.ERROR, "org.apache.kafka.raft.KafkaRaftClient"),
        ("pykraft.server.quorum.driver", logging.INFO, "org.apache.kafka.raft.KafkaRaftClient"),
        ("pykraft.server.quorum.leadership", logging.INFO, "org.apache.kafka.controller.QuorumController"),
        ("pykraft.server.quorum", logging.CRITICAL, "org.apache.kafka.server.fault.ProcessTerminatingFaultHandler"),
        ("pykraft.toolkit.ui", logging.INFO, None),
    ],
)
def test_logger_names_map_to_kafka_loggers_by_longest_prefix_except_at_critical_level(name, level, expected):
    assert kafka_logger(name, level) == expected
