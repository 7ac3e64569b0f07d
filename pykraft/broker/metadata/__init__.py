"""A broker's view of the cluster's metadata, in KRaft mode and in ZooKeeper mode."""
