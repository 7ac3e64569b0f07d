"""Consumer groups of the classic protocol.

`group` is the state machine, without IO or a clock. `offsets_topic` has the records of `__consumer_offsets`. A `shard`
runs the groups of one partition of that topic, and the `coordinator` has a shard for each partition that it leads.
"""
