"""Generated stories of dual write, in which Kafka's own broker code gets the requests of the real channels."""
