"""A replica's records in memory: batches, their validation, and the state of idempotent producers; no IO."""
