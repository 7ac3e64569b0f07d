"""The znodes through which orchestrators and agents share a migration, and their lock."""
