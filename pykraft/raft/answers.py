"""The former name of `pykraft.raft.responses`."""

from pykraft.raft.responses import *  # noqa: F403
