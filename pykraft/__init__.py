"""pykraft: a KRaft controller that starts inside a test, for ZooKeeper migrations, conformance and log replay.

The names in `__all__` are the stable API for programs that read metadata logs and Kafka's messages; docs/library.md
explains them. Each is imported when it is first used, so that `import pykraft` costs next to nothing.
"""

lazy from pykraft.core.image.metadata_image import MetadataImage
lazy from pykraft.core.log.errors import LogError
lazy from pykraft.protocol.errors import ProtocolError
lazy from pykraft.protocol.frame import Frame, decode_frame
lazy from pykraft.toolkit.log.files.reader import LogRecord
lazy from pykraft.toolkit.log.recorded import RecordedLog, open_log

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


def __dir__() -> list[str]:
    return __all__
