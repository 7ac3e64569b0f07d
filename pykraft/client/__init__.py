"""Clients for a running cluster: controllers and brokers over Kafka's protocol, and ZooKeeper."""
