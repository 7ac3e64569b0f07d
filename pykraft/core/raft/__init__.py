"""Kafka's Raft protocol as a pure state machine. `pykraft.core.raft.node` starts with an overview."""
