"""Runs Apache Kafka's system tests (ducktape) on isolated hosts, with pykraft as their controller."""
