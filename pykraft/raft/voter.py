"""The former name of `pykraft.raft.node.RaftNode`."""

from pykraft.raft.node import RaftNode

Voter = RaftNode
