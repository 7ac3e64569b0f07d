"""Generated requests for records, classic groups and administration."""

from tests.wire.themes import Theme

THEME = Theme(ci_seeds=8, nightly_seeds=105, nightly_requests=20_000)
