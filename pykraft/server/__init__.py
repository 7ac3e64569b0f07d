"""The controller's IO layer on trio: listeners, API handlers, broker channels, and the writer that runs operations.

A node is assembled in this order:

1. `settings` turns Kafka's properties into node settings.
2. `storage` opens the data directory, and `quorum.formation` decides whether the node begins a cluster, joins one or
   continues its log.
3. `node` assembles the parts around a given log, quorum, clock and connections, which the simulator can replace.
   `gated_node` adds the fault rules and the journal.

A request comes from `network`, passes the gate in `responder`, and is decoded and authorized in `dispatch`. One of the
`handlers` gives an operation to `writer`, and `scheduler` decides when and in which thread it runs. The writer commits
the records through `quorum.driver`, and tells the publishers, such as `announcer` and `migration`, before the response
is sent.

Each connection, the writer, Raft's timers, `snapshots` and each part of a migration have their own task.
`quorum.leadership` activates a leader and `quorum.standby` replays the log on a follower, both through `image_loader`.
`maintenance` does the periodic work: it fences brokers, elects leaders and writes NoOpRecords. `events` and `metrics`
report on the node, the latter with the values in `gauges`.

These invariants hold:

* Only the writer changes the image, and it changes nothing while an operation runs in a thread. So the image needs no
  lock.
* Worker threads do what blocks, such as disk IO, kazoo's IO and DNS, and the work on large requests and clusters.
  Everything else runs in trio's thread.
* If the log cannot be written, the writer stops the node without acknowledging anything.
* Code that only reports on a node never stops it; see `diagnostics`.

Read `node`, `dispatch` and `writer` first.
"""
