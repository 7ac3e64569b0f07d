"""One set of cases, client by operation, for `pykraft.testing.cluster` and for Apache Kafka."""
