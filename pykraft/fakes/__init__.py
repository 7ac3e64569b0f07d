"""In-memory fakes of the nodes around a controller, shared by tests, scenarios, the simulator and conformance."""
