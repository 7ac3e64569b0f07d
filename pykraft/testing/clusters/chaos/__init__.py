"""Injects named faults into a test cluster, and drives chaos runs.

The package `pykraft.chaos` defines the faults and judges a run. This one has the threads and the IO.

* A fault enters through `cluster_faults`. `injector` begins and ends it, `targets` selects its brokers and partitions,
  `effects` carries it out, and `signs` detects whether it had any impact.
* `run` drives a chaos run. `application` starts the user's processes, `input_writer` feeds them, and `output_reader`
  reads their results. Meanwhile `schedule_runner` injects the faults and finally heals the cluster, and `restarts`
  restarts or pauses the application. `migrator` takes the cluster through the stages of a migration.

These invariants hold:

* Ending one fault leaves the others on the same broker active; see `conditions`.
* A run only records. Its verdict is computed afterwards, from that record alone.

Read `injector`, `effects` and `run` first.
"""
