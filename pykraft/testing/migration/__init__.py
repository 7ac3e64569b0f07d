"""Runs ZooKeeper-to-KRaft migrations locally, for `kafka_migration`, scenarios, rehearsals and `lab migrate`."""
