"""Tests that need a JVM and Apache Kafka."""
