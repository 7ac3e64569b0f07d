"""Configs of brokers, topics, groups and clients: what is allowed, how they are altered and described."""
