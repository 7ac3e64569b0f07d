"""Consumer groups of KIP-848, in which the coordinator assigns the partitions.

The module `group` is the state machine, without IO or a clock. `state` defines a group's persistent state, and
`records` encodes it. `assignors` computes the target assignment, and `reconciliation` moves each member towards it.
`classic` supports members that use the classic protocol. Regex subscriptions use `pykraft.broker.patterns`.
"""
