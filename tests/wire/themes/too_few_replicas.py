"""Requests while the ISR is below min.insync.replicas, so that writes are rejected."""

from tests.wire.replicated_sides import TOO_FEW
from tests.wire.uncommitted import theme

THEME = theme(TOO_FEW)
