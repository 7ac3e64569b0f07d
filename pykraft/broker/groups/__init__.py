"""The group coordinator, for classic groups and (in the subpackage `consumer`) for KIP-848 consumer groups.

The module `group` is the classic state machine, without IO or a clock. `offsets_topic` encodes the records of
`__consumer_offsets`. `shard` runs the groups of one partition of that topic, and `offset_manager` keeps their offsets.
`coordinator` creates a shard for each partition that the broker leads. `consumer_environment` connects KIP-848 groups
to the broker.
"""
