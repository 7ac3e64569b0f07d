"""Runs the Raft node: its timers, its connections to other voters, and the effects of a change of leader."""
