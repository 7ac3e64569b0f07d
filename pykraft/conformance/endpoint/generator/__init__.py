"""Generates episodes: sequences of requests as clients send them, with occasional invalid values.

pykraft's own tests against Kafka extend these classes with requests that must not be sent to a user's cluster.
"""
