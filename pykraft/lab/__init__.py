"""Runs real Kafka processes of any release: ZooKeeper, brokers, controllers, tools and clients. Has the launcher."""
