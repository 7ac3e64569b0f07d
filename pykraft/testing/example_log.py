"""The recorded metadata log that the README and the tutorials use."""

from pathlib import Path
from typing import Final

EXAMPLE_LOG: Final = Path(__file__).with_name("example_log.tar.gz")
"""The path of an archive with a small metadata log, which Kafka 3.9.1 wrote while brokers were paused and killed."""
