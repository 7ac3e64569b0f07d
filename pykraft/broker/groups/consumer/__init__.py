"""Consumer groups of KIP-848, in which the coordinator assigns the partitions.

`group` is the state machine, without IO or a clock. It keeps a `state`, which `records` stores, takes the target
assignment from the `assignors`, and moves each member towards it by `reconciliation`. `classic` translates for members
of the classic protocol. `pykraft.broker.patterns` has the regular expressions.
"""
