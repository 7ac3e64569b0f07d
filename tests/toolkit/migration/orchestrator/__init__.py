"""Tests of pykraft.toolkit.migration.orchestrator."""
