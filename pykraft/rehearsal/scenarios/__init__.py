"""Known migration failures, each reproduced in seconds with simulated brokers. One module is one scenario."""
