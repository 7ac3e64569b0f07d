"""The Kafka and pykraft controllers for generated migrations.

Each is the only voter of its quorum, so a failover is a kill followed by a restart.
"""

from contextlib import contextmanager

import trio

import pykraft.testing
from pykraft.lab import releases
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import AUTHORIZER_SETTINGS, KRAFT_AUTHORIZER
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from tests.core.migration.stories.generator import SECRET
from tests.server.channels import is_sending

NODE_ID = 3000
TIMEOUT_S = 120
HOUR_MS = 3_600_000
SETTINGS = {
    # Nothing is written because time passes.
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": HOUR_MS,
    "unclean.leader.election.interval.ms": HOUR_MS,
    "metadata.max.idle.interval.ms": 0,
    "password.encoder.secret": SECRET,
    "delegation.token.secret.key": SECRET,
    "authorizer.class.name": KRAFT_AUTHORIZER,
    **AUTHORIZER_SETTINGS,
}


class Kafka:
    def __init__(self, node):
        self._node, self.address = node, node.address

    def restart(self):
        self._node.kill()
        self._node.start()

    def wait_dual_write(self):
        self._node.process.wait_log("to DUAL_WRITE state", TIMEOUT_S)

    def wait_idle(self):
        """Do nothing. Unlike pykraft, Kafka's controller does not merge pending log batches, so no wait is needed."""


class Pykraft:
    def __init__(self, handle):
        self.handle, self.address = handle, handle.address

    def restart(self):
        self.handle.kill()
        self.handle.start()

    def wait_dual_write(self):
        self.handle.migration.wait("DUAL_WRITE", TIMEOUT_S)

    def wait_idle(self):
        """Wait until all writes and broker requests are done, so that pykraft cannot merge them
        with the next change.
        """

        async def wait(node):
            with trio.fail_after(TIMEOUT_S):
                while node.migration.runner.is_writing or is_sending(node.migration.channels):  # noqa: ASYNC110
                    await trio.sleep(0.002)

        self.handle._thread.call(wait)


@contextmanager
def kafka_controller(directory, zookeeper, version):
    # With a recent snapshot, a restarted controller has the image that a standby would have: see REPLAYED_LOG.
    settings = SETTINGS | {
        "controller.quorum.append.linger.ms": 0,
        "metadata.log.max.record.bytes.between.snapshots": 256,
    }
    with Lab(directory, version) as lab:
        release = releases.metadata_version([version])
        yield Kafka(lab.kraft_controller(NODE_ID, CLUSTER_ID, zookeeper=zookeeper, release=release, extra=settings))


@contextmanager
def pykraft_controller(zookeeper, version, **options):
    release = releases.metadata_version([version])
    with pykraft.testing.controller(node_id=NODE_ID, zookeeper=zookeeper, release=release, **SETTINGS, **options) as c:
        yield Pykraft(c)
