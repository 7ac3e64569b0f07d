"""A pytest plugin for the tests of 0.5.0 and earlier, which expect some internal helpers in the package.

Without it, many of their tests fail at an internal name, and say nothing about the package's behaviour.
It imports late, since pytest has to load pykraft's own plugin before the package.
"""

import sys
import time

REWORDED_TIMEOUTS = {
    "broker-to-controller connection": "is not registered with the controllers",
}
"""The tests of `kafka_migration` wait for these words before they check a rollback."""


def pytest_sessionstart():
    from pykraft.chaos import remedies
    from pykraft.chaos.catch_up import CatchUp, Phase
    from pykraft.chaos.ledger import Ledger
    from pykraft.lab import clients, jars
    from pykraft.migration import driver, merged_changes, write_queue
    from pykraft.security import kerberos
    from pykraft.server.migration.broker_channels import BrokerChannels
    from tests.lab.helpers import ensure_metadata_shell, require_whole
    from tests.server.channels import is_sending

    clients.require_whole = require_whole
    jars.ensure_metadata_shell = ensure_metadata_shell
    kerberos._load_library = kerberos.load_library
    BrokerChannels.is_sending = property(is_sending)
    CatchUp.is_over = lambda self, *arguments: self.advance(*arguments) is Phase.DECIDED
    Ledger.offered = {}  # The tests only write to it.
    remedies.END_IN_TIME = remedies.FINISH_ON_REVOKE = remedies.COMMIT_LAST
    driver.PENDING_KEYS_MAX = merged_changes.PENDING_KEYS_MAX
    driver.QUEUED_WRITES_MAX = write_queue.QUEUED_WRITES_MAX
    driver.MigrationDriver._pending = property(lambda self: self._merged.delta)


def pytest_collection_finish():
    """Adapt the modules of the tests that were collected."""
    from pykraft.migration import merged_changes, write_queue

    if module := sys.modules.get("tests.migration.test_driver"):
        module.driver = merged_changes  # The module in which its tests lower a limit.
    if module := sys.modules.get("tests.migration.test_kafkas_way"):
        module.driver = write_queue
    if module := sys.modules.get("tests.chaos.test_traces"):
        module.Handover = handover_without_offered
    if module := sys.modules.get("tests.log_tools.model_disks"):
        module.encode_batch = encode_unexpired_batch
    if module := sys.modules.get("tests.migration_tools.orchestrator.test_rejected_controller"):
        stops = module.stops
        module.stops = lambda migration, goal, reason: stops(migration, goal, REWORDED_TIMEOUTS.get(reason, reason))
    for file, name in ("test_runner", "TimedCluster"), ("test_behaviour_check", "ObservedCluster"):
        if cluster := getattr(sys.modules.get(f"tests.migration_tools.orchestrator.{file}"), name, None):
            cluster.worded = lambda _self, step: step


def handover_without_offered(occasion, time_s, committed, _offered, *others):
    from pykraft.chaos.ledger import Handover

    return Handover(occasion, time_s, committed, *others)


def encode_unexpired_batch(values, **options):
    """The model's messages date from 1970, so `log recover` would take a lost segment for an expired one."""
    from pykraft.log.batch import encode_batch

    return encode_batch(values, **options | {"timestamp_ms": int(time.time() * 1000)})
