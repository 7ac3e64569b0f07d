"""Differential tests that send the same generated requests to pykraft's brokers and to Apache Kafka's.

An episode is one seeded sequence of requests, which is recorded on Kafka and replayed on pykraft. A theme is one kind
of episodes, such as transactions. A side is one of the two clusters.
"""
