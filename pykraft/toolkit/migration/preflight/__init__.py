"""The checks before a migration: of ZooKeeper's `tree`, of the nodes' `properties`, and of their `access`."""
