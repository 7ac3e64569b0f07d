"""The fixture of a whole cluster, whose in-memory brokers serve Kafka clients."""

from pykraft.common.host import require_importable

require_importable()
