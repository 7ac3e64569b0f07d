"""pykraft: a KRaft controller that starts inside a test, for ZooKeeper migrations, conformance and log replay.

The names in `__all__` are the stable API for programs that read metadata logs and Kafka's messages; docs/library.md
explains them. Each is imported when it is first used, so that `import pykraft` costs next to nothing.
"""

from typing import TYPE_CHECKING

__version__ = "0.16.0"
__all__ = [
    "Frame",
    "LogError",
    "LogRecord",
    "MetadataImage",
    "ProtocolError",
    "RecordedLog",
    "__version__",
    "decode_frame",
    "open_log",
]

if TYPE_CHECKING:
    from pykraft.image.metadata_image import MetadataImage
    from pykraft.log.errors import LogError
    from pykraft.log_tools.reader import LogRecord
    from pykraft.log_tools.recorded import RecordedLog, open_log
    from pykraft.protocol.errors import ProtocolError
    from pykraft.protocol.frame import Frame, decode_frame
else:
    _MODULES = {
        "Frame": "pykraft.protocol.frame",
        "LogError": "pykraft.log.errors",
        "LogRecord": "pykraft.log_tools.recorded",
        "MetadataImage": "pykraft.image.metadata_image",
        "ProtocolError": "pykraft.protocol.errors",
        "RecordedLog": "pykraft.log_tools.recorded",
        "decode_frame": "pykraft.protocol.frame",
        "open_log": "pykraft.log_tools.recorded",
    }

    def __getattr__(name):
        if name not in _MODULES:
            raise AttributeError(f"module 'pykraft' has no attribute {name!r}")
        from importlib import import_module

        try:
            value = globals()[name] = getattr(import_module(_MODULES[name]), name)
        except Exception:
            import_module("pykraft.common.host").require_posix()  # Its error says what to do.
            raise
        return value

    def __dir__():
        return __all__
