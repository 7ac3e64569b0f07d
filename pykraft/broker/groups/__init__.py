"""Groups of the classic protocol, and in `consumer` those of KIP-848.

`group` is the classic state machine, without IO or a clock. `offsets_topic` has the records of `__consumer_offsets`. A
`shard` runs the groups of one partition of that topic, and its `offset_manager` keeps their offsets. The
`coordinator` has a shard for each partition that it leads. `consumer_environment` connects the groups of KIP-848 to
the broker.
"""
