"""Tests with real client libraries that run against both `pykraft.testing.cluster` and Apache Kafka."""
