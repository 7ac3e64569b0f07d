"""ZooKeeper to KRaft migration (KIP-866), pure: the driver, the copy, the dual writes, the broker RPCs.

`driver` is a state machine over `states`. It takes `events` and returns `effects`, which `pykraft.server.migration`
carries out. It goes through these steps:

1. Wait. `preconditions` says what the quorum or the brokers still lack, and `log_guard` stops a leader whose log is
   older than ZooKeeper.
2. Claim. `claim` takes over the znodes /controller and /controller_epoch.
3. Copy. `zk_records` converts `zk_contents` to metadata records, for which `passwords` decrypts the secrets. This
   happens once in a migration.
4. Sync. `zk_planner` plans the writes that make ZooKeeper equal to the image, with `entity_planner` for quotas and
   SCRAM credentials. `late_writes` first takes into the log what has reached ZooKeeper since the copy. `propagator`
   then builds the full requests for the ZooKeeper-mode brokers.
5. Dual write. `dual_write` takes each committed change through the same planner and propagator. `held_changes`
   withholds a change from the brokers if they would read ZooKeeper for it, and `rejected_entities` defines what a
   rejected znode holds back.

These invariants hold:

* Every transaction in `operations` is fenced, so a controller that has lost its claim writes nothing.
* One job works on ZooKeeper at a time. An election cancels it, and replaces all pending changes, which are in `term`.
  The next leader needs none of them, because it syncs.
* Each deliberate difference from Kafka is an entry of `pykraft.core.controller.migration_differences`.

Read `states`, `driver` and `dual_write.own_way` first.
"""
