"""`pykraft log diagnose`: what is wrong with a cluster at one point of its log, since when, why, and what repairs it.

`tracking` feeds a replay to `health`, whose parts `broker_health`, `partition_health`, `topic_health` and
`quorum_health` remember since when each state holds. `brokers`, `partitions`, `topics`, `quorum` and `risks` turn that
into the findings of `problems`, and `report` puts these together. For an excerpt, `proven` reports only what the
remaining records prove.
"""
