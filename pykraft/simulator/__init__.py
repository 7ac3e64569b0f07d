"""Simulates quorums, migrations and brokers on a virtual clock. A seed determines the faults, so a run repeats."""
