"""Authentication of both sides of a connection with TLS and SASL, configured by Kafka's settings."""
