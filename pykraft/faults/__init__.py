"""Fault injection: rules that reject, delay, change or drop the messages of controllers, brokers and ZooKeeper."""
