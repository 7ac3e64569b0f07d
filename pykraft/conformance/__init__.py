"""Conformance tests for any KRaft controller, over the wire, and for any broker, by its requests and responses."""
