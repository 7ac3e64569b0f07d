"""The runtime that the group coordinator and the transaction coordinator share.

A coordinator keeps its state as `records` of an internal topic. The `runtime` has a shard for each partition of that
topic that the broker leads, and each shard writes through its `state_partition`.
"""
