"""A broker as the controller's client: registration, heartbeats, the metadata log and forwarded requests."""
