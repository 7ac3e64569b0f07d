"""Changes the cluster: runs a node's commands, moves leaderships, and hands ZooKeeper back."""
