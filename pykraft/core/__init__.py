"""The pure controller: state and an event go in, records and effects come out. `pykraft.server` runs it.

* `log` stores the metadata log, and `raft` elects a leader and replicates the log.
* `image` replays the records into the cluster's metadata.
* `controller` decides what each request does to that metadata.
* `migration` takes a cluster over from ZooKeeper, and plans the dual writes.

Nothing here opens a socket or reads a clock. `log` works on the disk. `controller.configs` reads its table of
definitions, and the files and variables that a node's config providers name.
"""
