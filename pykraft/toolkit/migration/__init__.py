"""The tools for migrating a real cluster: preflight checks, status, the orchestrator and finalizing.

The tools look at a cluster from outside, so they work with Kafka's controller as with pykraft's. Each first reads
facts, and then judges them in pure functions.

* `settings` knows which of the brokers' settings a controller needs, and whether Kafka starts with a file.
* `preflight` checks the znodes, the nodes' files, the dynamic configs and the logins before a migration.
* `progress` decides whether each stage is done, waiting or blocked, and what the operator does next. It also finds the
  changes that make a later restart of a Kafka node harmful, from the past that `log_history` keeps.
* `comparison` finds the znodes that differ from the log in dual write, and decides which of them block.
* `orchestrator` restarts the nodes behind the same checks. `behaviour` records how the cluster behaved before, and
  compares it after each step.
* `finalize` ends the migration of a stopped pykraft controller.

These invariants hold:

* The preflight and the status change nothing in the cluster.
* A check that could not be made is reported, at least as a warning.
* Each of the `findings` has an id that begins with one of `codes`. Plans accept findings by these ids, so a code is
  never renamed.

Read `findings`, `progress.status` and `progress.status_facts` first.
"""
