"""The tiers that need a JVM and Apache Kafka."""
