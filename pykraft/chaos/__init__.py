"""Defines cluster faults and fault schedules, and decides whether an application has survived a schedule.

`pykraft.testing.clusters.chaos` carries the faults out and drives a run. The data takes this way:

1. Plan. A class in `faults` is the only definition of a fault by name. A `schedule` times the faults; `seeded` draws
   one at random, and `recorded` derives one from a metadata log.
2. Record. `recorder` writes each completed request and the leaders' logs into the `ledger`. With the application's
   input and output, that makes the run's `history`. `stages` follows a migration. After the healing,
   `catch_up` and `service` decide who has caught up, who needs further input, and who has stalled.
3. Judge. `verdict` collects `evidence` of harm, and doubts. `topic_writes` compares what producers have sent with what
   the partitions hold, `repetitions` recognizes retries, and `traces` explains why an input is missing from the output
   or repeated there.
4. Report. `findings` groups the evidence, `causes` names the fault behind it, `remedies` has the advice, and `report`
   prints it all.

These invariants hold:

* The verdict is a pure function of the history, so a wrong verdict can become a fast test. The history's format is
  internal.
* A kind of finding passes only if it has neither evidence nor a doubt; see `checks`.
* A response counts as a success only if its client is still connected.

Read `history`, `verdict` and `traces` first. The tests in tests/chaos/accounts compare the verdict with the accounts
that generated applications keep of their own work.
"""
