"""Runs ZooKeeper-to-KRaft migrations locally, for the migration fixture, scenarios, rehearsals and `lab migrate`.

1. `layout` describes the nodes, their settings and the znodes, and `start` starts that cluster in ZooKeeper mode. For a
   rehearsal, `local_copy` adapts a real cluster's files.
2. A test calls `handle`, which asks `stages` to reach a stage. `stages` runs the orchestrator of
   `pykraft migration run` through the adapters in `local_cluster`.
3. The orchestrator's commands arrive in `nodes` as Python calls. `real_nodes` carries them out on Java `processes`, and
   `simulated_nodes` on `simulated_brokers`, or for a rehearsal on `light_brokers`. pykraft's controllers can run in
   `thread_controllers`.
4. If a stage is not reached, `advice` rewords the orchestrator's reasons for a test's author.

Simulated brokers are those of a test cluster, and `simulated_clients` and `effects` give a test that cluster's calls.
Outside KRaft mode, `zookeeper_mode` registers such a broker through `zookeeper_sessions`, and supplies its metadata.
`zookeeper_controller`, with its `controller_memory` and `control_batch`, and `zookeeper_requests` stand in for Kafka's
ZooKeeper-mode controller. `admin_requests` serves admin clients.

These invariants hold:

* There is no second procedure for tests: the stages and their order are the orchestrator's.
* A safety check does not stop a test for a fault that the test has injected on purpose; see `injected_faults`.
* `ports` keeps the port of a stopped node reserved, so that no request reaches another process.

Read `handle`, `stages` and `nodes` first.
"""

from pykraft.common.host import require_importable

require_importable()
