"""The controller's operations: pure functions from image, request and time to records and a response.

A handler in `pykraft.server.handlers` gives an operation to the writer, which calls it with the context of `result` and
commits the records that it returns. The operations fall into these families:

* Brokers. `registration` admits a broker, `heartbeats` has its session and its state machine, and `fencing` turns each
  transition into records.
* Partitions. `topics` and `partitions` create them on the brokers that `placement` chooses. `alter_partition`,
  `election`, `reassignment` and `fencing` change them, all through `partition_change`, which alone chooses leaders and
  raises epochs.
* Settings and access. `alter_configs` checks values against the definitions in `configs`. `acls`, `quotas`, `scram`,
  `tokens` and `features` each serve their APIs, and `authorizer` applies the ACLs.
* A new leader writes the records of `activation` first.

These invariants hold:

* An operation does no IO, reads no clock and does not change the image. A long one yields in `time_slices`, after which
  the metadata may have changed.
* The checks, their order and their `errors` are those of the Kafka source that each module names.
* A difference between Kafka's releases is a named property in `releases`. The exception is `configs.kafka_checks`,
  which compares releases directly.
* A deliberate difference from Kafka during a migration is an entry of `migration_differences`.

Read `result`, `topics` and `partition_change` first.
"""
