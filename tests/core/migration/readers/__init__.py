"""ZooKeeper-mode brokers that read ZooKeeper while the controller writes it."""
