"""Tests of pykraft.migration_tools.orchestrator."""
