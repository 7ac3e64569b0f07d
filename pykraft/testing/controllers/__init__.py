"""The fixtures of a controller and of a quorum: their handles, threads, set-up calls and waits."""

from pykraft.common.host import require_importable

require_importable()
