"""Tests that compare with Kafka's own classes."""
