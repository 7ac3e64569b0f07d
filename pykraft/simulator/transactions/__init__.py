"""The simulation of transactions: the real coordinator and log cleaner on the cluster of `replication`."""
