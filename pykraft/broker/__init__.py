"""The in-memory broker of fixtures, `pykraft cluster` and simulated migrations.

`server` assembles a broker from components that share one `state`, and `broker` is its handle for tests. Every broker
has a `controller_client` for registration, heartbeats and forwarding, its view of the `metadata`, and a listener. For a
broker that serves clients, `clients` adds the replicas and a module of `apis` for each API, which `registry` finds.

A Produce request takes this way:

1. `network.listener` passes the frame through the gate, and `network.dispatch` decodes it and calls `apis.produce`.
2. `replication.partition` checks the leadership and the ISR, `storage.log_validator` the batch, and
   `storage.producer_state` its sequence numbers. The batch goes into `storage.replica_log`, to which `log_cleaner`
   later applies compaction and retention.
3. Each follower's `replication.replica_fetcher` copies the batch with Fetch, which raises the high watermark. The
   leader's `replication.fetch_session` looks only at the partitions that have changed.
4. With acks=all, the response waits in `purgatory` for the high watermark. If a follower lags,
   `replication.replica_reports` sends AlterPartition, and the controller shrinks the ISR.

Outside KRaft mode, `control_requests` takes the place of the metadata log, and the migration's fixture supplies the
parts that need ZooKeeper.

`groups` has the classic groups and those of KIP-848, and `transactions` the transaction coordinator. Both keep their
state in internal topics, through the shards, writes and timers of `coordinator`. `client_quotas` throttles clients, and
`patterns` matches their regular expressions in linear time.

These invariants hold:

* A broker uses the controller over the same sockets as Kafka's brokers do, and keeps its records only in memory.
* A waiting request does not poll, but watches its partitions.
* Each of Kafka's `settings` is obeyed, accepted with a warning, or refused.

Read `state`, `server` and `apis.produce` first.
"""
