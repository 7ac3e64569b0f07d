"""The transaction coordinator, and the verification of transactions by partition leaders.

The modules `transaction` (the state machine) and `transaction_table` (the states in one partition of
`__transaction_state`) do no IO. `shard` writes state changes to the log, `records` encodes them, and `markers` sends
the commit and abort markers.
"""
