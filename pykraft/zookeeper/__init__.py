"""Access to ZooKeeper through one typed interface: paths, the JSON of znodes, reads, and fenced transactions."""
