"""The metadata log on disk: record batches, segments, checkpoints, quorum-state and meta.properties.

`metadata_log` is the directory, which `loading` and `recovery` check when it is opened. Its files are `segment`,
`checkpoint`, `epochs`, `quorum_state`, `meta_properties` and `partition_metadata`, and `files` writes them durably.

`batch` encodes and decodes only what Kafka writes, and `no_ops` and `joined` do that for many batches at once.
`batch_walk` reads on wherever Kafka's reader does, and `irregular` uses it for the logs of other implementations.
"""

from pykraft.common.host import require_posix

require_posix()
