"""An in-memory ZooKeeper with fault injection, and the znodes of a small cluster."""
