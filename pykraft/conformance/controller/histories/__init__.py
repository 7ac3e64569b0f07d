"""C-GEN: generated histories of requests, in which every step is judged by the target's own metadata log.

A request goes through these stages:

1. Build. `generator` makes it from the current metadata, in one of the histories that `run` schedules.
2. Send. `receiver` sends it and reads the log. The result is a `step`, with the `state` before and after it.
3. Judge. `judge` applies the `contracts` of the APIs, the `invariants` of partitions, and the `prediction` of what
   Kafka would do. `background` takes out the changes that a correct timer or a real broker can have made.
4. Rate. `blame` decides how certain a failure is. `run` repeats the histories whose `findings` are not proven.
5. Report. `cases` gives the verdicts, under the ids that `operations` and `invariants` define, and names the
   `situations` that the run has missed.

Each step starts from the target's actual state, so a history goes on after a failure. A history changes only its own
brokers and names, which `clean_up` removes. `judge` and `blame` decide from recorded steps, without IO.

Read `step` and `judge` first.
"""
