"""Configures a controller as the container images of Apache Kafka, Confluent and Bitnami do."""
