"""Generates requests while an in-sync follower is paused, so that writes time out."""

from tests.wire.replicated_sides import FROZEN
from tests.wire.uncommitted import theme

THEME = theme(FROZEN)
