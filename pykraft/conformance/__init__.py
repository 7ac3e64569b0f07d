"""Conformance tests over the wire: of KRaft controllers, of brokers, and of anything that serves Kafka clients."""
