"""A pytest plugin for the tests of 0.9.0 and earlier, which expect some internal names at their former places."""

import sys
from types import SimpleNamespace

import pytest


def pytest_sessionstart():
    from pykraft.common.java import numbers, text, znode_paths
    from pykraft.config import values
    from pykraft.migration import passwords
    from pykraft.server.migration import runner
    from pykraft.zookeeper.fake import tree

    sys.modules["pykraft.protocol.java_double"] = numbers
    values.split_like_java = text.split
    runner.CHANGES_MAX = None  # Tests lower it, but no change waits for the driver any more.
    tree.valid_path = znode_paths.is_znode_path
    passwords.CIPHER_ALGORITHM, _, passwords.KEY_LENGTH_BITS, passwords.ITERATIONS = passwords.SecretForm()
    # These gave the advice that guessed. With them, the other tests of their test modules can run.
    sys.modules["pykraft.cli.error_advice"] = SimpleNamespace(advised=lambda parser, message: message)
    sys.modules["pykraft.testing.failure_hints"] = SimpleNamespace(hint_for=lambda error, fixtures: None)


@pytest.fixture(autouse=True)
def _no_topic_ids_for_counted_requests(request, monkeypatch):
    """These modules count a broker's requests, and do not know the topic ids that follow a FULL UpdateMetadata."""
    if request.path.name in ("test_broker_channels.py", "test_broker_queues.py"):
        from pykraft.server.migration.request_batches import Queued

        monkeypatch.setattr(Queued, "sequel", None)
