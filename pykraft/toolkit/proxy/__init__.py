"""A proxy between brokers and controllers of any implementation."""
