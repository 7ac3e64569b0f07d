"""The same generated requests to pykraft's brokers and to Apache Kafka's."""
