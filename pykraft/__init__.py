"""pykraft: a KRaft controller that starts inside a test, for ZooKeeper migrations, conformance and log replay.

The names in `__all__` are the stable API for programs that read metadata logs and Kafka's messages; docs/library.md
explains them. Each is imported when it is first used, so that `import pykraft` costs next to nothing.
"""

from typing import TYPE_CHECKING

__version__ = "0.17.0"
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
    from pykraft.core.image.metadata_image import MetadataImage
    from pykraft.core.log.errors import LogError
    from pykraft.protocol.errors import ProtocolError
    from pykraft.protocol.frame import Frame, decode_frame
    from pykraft.toolkit.log.files.reader import LogRecord
    from pykraft.toolkit.log.recorded import RecordedLog, open_log
else:
    _MODULES = {
        "Frame": "pykraft.protocol.frame",
        "LogError": "pykraft.core.log.errors",
        "LogRecord": "pykraft.toolkit.log.recorded",
        "MetadataImage": "pykraft.core.image.metadata_image",
        "ProtocolError": "pykraft.protocol.errors",
        "RecordedLog": "pykraft.toolkit.log.recorded",
        "decode_frame": "pykraft.protocol.frame",
        "open_log": "pykraft.toolkit.log.recorded",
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
