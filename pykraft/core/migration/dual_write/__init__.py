"""How a committed change reaches ZooKeeper and the ZooKeeper-mode brokers: in `own_way`, or in `kafkas_way`. Pure."""
