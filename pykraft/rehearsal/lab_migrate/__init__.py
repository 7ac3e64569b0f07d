"""`pykraft lab migrate`: migrates a local Kafka cluster under load, shows the progress, and reports the result."""
