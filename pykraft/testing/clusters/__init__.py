"""The fixture of a whole cluster, whose in-memory brokers serve Kafka clients."""
