"""What the settings of brokers and controllers mean for a migration.

The package is pure, apart from `controller_certificates`, which reads key stores and connects to listeners.
"""
