"""The fixture that serves a recorded metadata log to brokers."""

from pykraft.common.host import require_importable

require_importable()
