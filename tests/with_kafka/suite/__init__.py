"""Kafka's own integration tests, with pykraft as their controller."""
