"""The control interface: the handle of a test as JSON over HTTP, for tests in other processes and languages."""
