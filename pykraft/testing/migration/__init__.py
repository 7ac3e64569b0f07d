"""A migration on this machine, for the fixture `kafka_migration`, scenarios, rehearsals and `lab migrate`."""
