"""The jar with which Kafka's own start script runs pykraft's controller."""
