"""What the settings of brokers and controllers mean for a migration. Pure, apart from reading certificates."""
