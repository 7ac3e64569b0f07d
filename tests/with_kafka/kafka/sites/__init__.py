"""Secured clusters of real Kafka in which every host has its own name, keys and logins."""
