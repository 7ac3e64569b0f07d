"""`pykraft migration run`: migrates a cluster from ZooKeeper by a plan, with rolling restarts, and rolls it back.

`plans` reads the operator's TOML file, and derives each node's server.properties for each stage. `migrate` starts
`runner`, which repeats three stages until the cluster has reached its goal:

1. Observe. `cluster` polls ZooKeeper, the quorum and the nodes' files, and asks the running nodes through
   `observation`. `behaviour_check` compares the cluster with its baseline.
2. Decide. `decisions` has the table of phases, and returns the next step or the reasons to wait. `progress` prints
   them.
3. Act. `executor` carries out the step through `actions`. With `agents`, a process on each node's host does that
   instead, and meets the others in the znodes of `coordination`.

These invariants hold:

* The next step depends only on the observed state, so an interrupted run resumes where the cluster is.
  `actions.last_change` keeps the restart that is under way in ZooKeeper. A later run does not know what is only in
  memory: the runner's count of attempts, the lag timers and proofs of `following_check`, and
  `observation.discarded_logs`. So it may wait again, or repeat a proof or a restart.
* Every stop of a running node passes `decisions.gates`, also when it is repeated or resumed. The exception is a
  rollback's stop of controllers that do not control the cluster.
* `coordination.lock` admits one orchestrator at a time.
* A migration takes days, so other releases must be able to read what `coordination.znodes` and `plans.node_files`
  store.

Read `decisions.state`, `decisions.steps` and `runner` first.
"""
