"""The handlers of the transaction APIs. Each module has `handle` and `place_error`, and is imported at first use."""
