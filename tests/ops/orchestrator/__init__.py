"""Tests of pykraft.ops.orchestrator."""
