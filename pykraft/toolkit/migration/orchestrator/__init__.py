"""`pykraft migration run`: migrates a cluster from ZooKeeper by a plan, with rolling restarts, and rolls it back.

`plan` reads the operator's TOML file, which `first_plan` drafts. `migrate` starts `runner`, which repeats three stages
until the cluster has reached its goal:

1. Observe. `cluster` polls ZooKeeper, the quorum and the nodes' files into the plain data of `state`. `checks` adds the
   findings that need running controllers, `config_check` compares a restarted broker's topic configs with the log, and
   `behaviour_check` compares the cluster with its baseline.
2. Decide. `steps` has the table of phases, and returns the next step or the reasons to wait. `gates` says whether a
   node may be stopped, `cluster_files` whether it would start with its new file, and `rollback_risks` what a rollback
   could lose. `waits` has the text of each reason, `advice` adds the likely cause of a long wait, and `progress`
   prints both.
3. Act. `executor` carries out the step. `node_properties` rewrites a node's server.properties, and `managed_node` runs
   the plan's commands for it. With `agents`, a process on each node's host does that instead. `leaderships` then gives
   a restarted broker its partitions back.

These invariants hold:

* The next step depends only on the observed state, so an interrupted run resumes where the cluster is. `last_change`
  keeps the restart that is under way in ZooKeeper. A later run does not know what is only in memory: the runner's
  count of attempts, the lag timers of `following_check`, and `discarded_logs`. So it may wait again, or repeat a
  restart.
* Every stop of a running node passes `gates`, also when it is repeated or resumed. The exception is a rollback's stop
  of controllers that do not control the cluster.
* `lock` admits one orchestrator at a time.
* A migration takes days, so other releases must be able to read what `znodes` and `node_files` store.

Read `state`, `steps` and `runner` first.
"""
