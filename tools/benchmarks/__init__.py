"""Benchmarks that compare pykraft with Apache Kafka on the same machine."""
