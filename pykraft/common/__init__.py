"""Small helpers that every package may use.

- Files: `user_files` and `documents` read what users save, `written_files` writes output, and `formats` has the
  versions of pykraft's own formats.
- Text for people: `wording`, `spelling`, `terminal`, `progress` and `junit`.
- The network: `address`, `ports`, `port_blocks` and `accept`.
- The process: `host`, `descriptors`, `forks`, `imports`, `collector`, `real_time`, `node_thread`, `blocking` and
  `polling`.
- Kafka's and ZooKeeper's names: `topic_names`, `partitions` and `znode_edits`.
- Java's rules for texts and numbers, which Kafka inherits: `java`.
"""
