"""Generates histories: random sequences of controller requests, each of which is built from the current metadata.

The generator judges nothing. The conformance suite sends its requests over the network, and pykraft's own tests give
them to Kafka's controller classes.
"""
