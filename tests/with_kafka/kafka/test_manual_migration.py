"""`pykraft migration rollback` on real brokers that an operator has migrated by hand, under Kafka's controller."""

import pytest

from pykraft.cli.main import main

from .manual_migration import manual_migration

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]


@pytest.mark.parametrize(
    ("keeps_zookeeper_settings", "security"),
    [(False, "sasl_plaintext"), (True, None)],
    ids=["the flag is false, and ZooKeeper has ACLs", "the flag is still true"],
)
def test_a_rollback_gives_the_brokers_their_zookeeper_settings_back(tmp_path, keeps_zookeeper_settings, security):
    with manual_migration(tmp_path, security) as migration:
        assert ("zookeeper.set.acl" in migration.originals[0]) is bool(security)
        migration.migrate(keeps_zookeeper_settings=keeps_zookeeper_settings)
        assert main(["migration", "rollback", migration.plan, "--approve", "never", "--timeout", "180"]) == 0
        assert migration.zookeeper_settings() == migration.originals
        migration.require_writes()
