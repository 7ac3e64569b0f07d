"""Records how a cluster behaves before a migration, and compares the cluster with that baseline at every step."""
