"""C-GEN: generated histories of requests, in which every step is judged by the target's own metadata log.

`generator` builds the requests, `receiver` sends them, and `run` schedules the histories. `judge` applies three kinds
of checks to each `step`: the `contracts` of the APIs, the `invariants` of partitions, and the `prediction` of what
Kafka would do. `cases` reports the findings under the ids that `operations` and `invariants` define.
"""
