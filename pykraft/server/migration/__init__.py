"""The IO of a migrating controller: its ZooKeeper session, its channels to brokers, and the driver's runner."""
