"""Tests of the project's own tooling: its scripts, test runner, benchmarks, wheel and container image."""
