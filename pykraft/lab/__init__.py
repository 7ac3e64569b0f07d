"""Runs real Kafka processes of any release: ZooKeeper, brokers, controllers, tools and clients.

It also builds the jar with which Kafka's start script launches pykraft.
"""
