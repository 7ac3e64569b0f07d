"""The controller's operations: pure functions from image, request and time to records and a response."""
