"""The tools for migrating a real cluster: preflight checks, status, the orchestrator and finalizing.

The tools look at a cluster from outside, so they work with Kafka's controller as with pykraft's. Each first reads
facts, and then judges them in pure functions.

* Before a migration, `zk_survey` reads ZooKeeper. `preflight` checks its znodes, `preflight_properties` the nodes'
  files, `preflight_dynamic` the dynamic configs, and `preflight_access` the logins and permissions between nodes.
  `controller_settings` says which of the brokers' settings a controller needs too, and `start_checks` whether Kafka
  starts with a file.
* During a migration, `status_facts` reads the quorum, ZooKeeper and the brokers, and `leaders_log` follows the metadata
  log. From these facts, `status` decides whether each stage is done, waiting or blocked, and `next_steps` what the
  operator does next.
* In dual write, `zk_comparison` finds the znodes that differ from the log, and `znode_differences` decides which of
  them block. `hazards` finds the changes that make a later restart of a Kafka node harmful, and words their repairs.
  For that, `single_delta` computes what Kafka gets wrong when it replays the log, and `unchecked_brokers` finds the
  brokers at risk once the log is trimmed.
* `orchestrator` restarts the nodes behind the same checks. `behaviour` records how the cluster behaved before, and
  compares it after each step.
* `znode_check` is a second comparison of log and znodes, independent of the controller's code, for testing controllers.

These invariants hold:

* The preflight and the status change nothing in the cluster.
* A check that could not be made is reported, at least as a warning.
* Each of the `findings` has an id that begins with one of `codes`. Plans accept findings by these ids, so a code is
  never renamed.

Read `findings`, `status` and `status_facts` first.
"""
