"""Replays a log change by change: its history, its state at a point, its statistics, and bisection."""
