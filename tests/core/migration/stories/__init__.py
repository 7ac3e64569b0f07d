"""Generated migrations that run under Kafka's controller and under pykraft, and their comparison."""
