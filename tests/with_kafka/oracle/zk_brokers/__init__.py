"""Random dual-write runs (stories), in which Kafka's own broker code gets the requests of pykraft's controller."""
