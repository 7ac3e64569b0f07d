"""A pytest plugin for the tests of 0.9.0 and earlier, which expect some internal names at their former places."""

import inspect
import sys
from types import SimpleNamespace

import pytest


def pytest_sessionstart():
    adapt_loading()
    from pykraft.common.java import numbers, text, znode_paths
    from pykraft.config import values
    from pykraft.lab import jars
    from pykraft.migration import passwords
    from pykraft.migration_tools import leaders_log, status_facts, zk_comparison, zk_survey
    from pykraft.server.migration import runner
    from pykraft.zookeeper.fake import tree
    from tests.lab.helpers import ensure_more

    sys.modules["pykraft.protocol.java_double"] = numbers
    jars.ensure_more = ensure_more
    values.split_like_java = text.split
    runner.CHANGES_MAX = None  # Tests lower it, but no change waits for the driver any more.
    tree.valid_path = znode_paths.is_znode_path
    passwords.CIPHER_ALGORITHM, _, passwords.KEY_LENGTH_BITS, passwords.ITERATIONS = passwords.SecretForm()
    zk_survey.missing_operations = zk_comparison.missing_operations
    status_facts.CONTROLLER_TIMEOUT_S = leaders_log.CONTROLLER_TIMEOUT_S
    status_facts.leaders_image = lambda addresses: status_facts.LeadersLog(addresses).image()
    # These gave the advice that guessed. With them, the other tests of their test modules can run.
    sys.modules["pykraft.cli.error_advice"] = SimpleNamespace(advised=lambda parser, message: message)
    sys.modules["pykraft.testing.failure_hints"] = SimpleNamespace(hint_for=lambda error, fixtures: None)


@pytest.fixture(autouse=True)
def _no_topic_ids_for_counted_requests(request, monkeypatch):
    """These modules count a broker's requests, and do not know the topic ids that follow a FULL UpdateMetadata."""
    if request.path.name in ("test_broker_channels.py", "test_broker_queues.py"):
        from pykraft.server.migration.request_batches import Queued

        monkeypatch.setattr(Queued, "sequel", None)


def adapt_loading():
    """Up to 0.9.0 a writer was given an image to lead with, and loaded another one without yielding."""
    from pykraft.server import image_loader, storage
    from pykraft.server.writer import Writer

    storage.replay, storage.GrownImage, storage.FROZEN_PARTITIONS_MIN = image_loader.replay, None, None
    init, lead = Writer.__init__, Writer.lead

    def init_as_before(self, *, reload, **options):
        async def reload_async(end_offset, delta_from):
            return reload(end_offset - 1 if delta_from is None else delta_from, end_offset)

        init(self, reload=reload if inspect.iscoroutinefunction(reload) else reload_async, **options)

    async def lead_as_before(self, image, epoch, next_offset=None):
        async def given(*_):
            image.take_delta()
            return image

        await lead(self, image if next_offset is None else given, epoch)
        if next_offset is not None:
            self._next_offset = next_offset

    Writer.__init__, Writer.lead = init_as_before, lead_as_before
