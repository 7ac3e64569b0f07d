"""Where a migration stands and what the operator does next: `migration status` and `migration wait`."""
