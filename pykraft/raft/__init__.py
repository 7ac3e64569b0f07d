"""Kafka's Raft protocol as a pure state machine. `pykraft.raft.node` starts with an overview."""
