"""The tools for migrating a real cluster: preflight checks, status, the orchestrator and finalizing."""
