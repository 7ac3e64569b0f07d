"""Requests while a follower in the ISR stands still, so that writes time out."""

from tests.wire.replicated_sides import FROZEN
from tests.wire.uncommitted import theme

THEME = theme(FROZEN)
