"""Reads and edits Kafka configuration by the rules of java.util.Properties, AbstractConfig and KafkaConfig."""
