"""The transaction coordinator, and the verification of transactions by the leaders of partitions.

The pure core is a `transaction` with its state machine, and the `transaction_table` of one partition of
`__transaction_state`. A `shard` writes the table's `records` and has its `markers` sent.
"""
