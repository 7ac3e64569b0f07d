"""The controller's IO layer on trio: listeners, API handlers, broker channels, and the writer that runs operations."""
