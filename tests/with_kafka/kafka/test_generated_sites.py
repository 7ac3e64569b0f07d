"""Migrates generated secured clusters in which each host has its own credentials, while a client writes and reads."""

import re
import time

import pytest

from pykraft.toolkit.migration.progress.links import Link
from tests.security.kdc import MISSING, needs_kdc
from tests.support.profile import seeds
from tests.support.waiting import until

from .sites.designs import ZOOKEEPER, Design, generate
from .sites.identities import TICKET_LIFETIME_S
from .sites.site import running_site

STALL_S = 15
RUNS_MAX = 5


def named_links(output):
    """Return the connection types (`Link`) that the migration's `output` mentions after its last node restart."""
    last_wait = re.split(r": restart \w+ \d+ in ", output)[-1]
    return {link for link in Link if link in last_wait}


def run_into_the_mistake(site):
    """Run the migration. Return True once it stops and blames the misconfigured connection, or False if it succeeds.

    The command is retried, because a slow node can make it time out before it reaches that connection. The test fails
    if no attempt blames exactly that connection.
    """
    for _ in range(RUNS_MAX):
        if site.run("kraft-brokers", STALL_S):
            return False
        if named_links(site.output) == {site.design.link}:
            return True
    pytest.fail(f"the run does not name the {site.design.link}:\n{site.output}")


@pytest.mark.nightly
@pytest.mark.parametrize("seed", seeds(1, nightly=16))
def test_a_migration_finishes_or_names_the_broken_connection_and_can_be_repaired_or_undone(seed, tmp_path):
    design = generate(seed)
    if design.authentication == "kerberos" and MISSING:
        pytest.skip(needs_kdc.kwargs["reason"])
    with running_site(design, tmp_path) as site:
        if design.is_late:
            assert site.run("dual-write"), site.output
            site.change_identities(with_mistake=True)
        if not run_into_the_mistake(site):
            assert not design.is_on_all, "the mistake has had no effect"
            assert site.run("finalized"), site.output
        elif design.rolls_back:
            assert site.run("rollback"), site.output
        else:
            site.change_identities(with_mistake=False)
            assert site.run("dual-write"), site.output
        site.require_healthy("afterwards")


@pytest.mark.nightly
@pytest.mark.parametrize("is_on_all", [True, False], ids=["its follower follows it", "its follower leads too"])
def test_a_rollback_does_not_silently_lose_the_messages_of_a_leader_that_missed_an_election(tmp_path, is_on_all):
    design = Design("sasl", True, Link.CONTROLLER_TO_BROKER, "missing-right", is_on_all, is_late=True)
    with running_site(design, tmp_path) as site:
        assert site.run("dual-write"), site.output
        site.restart("broker-1")
        site.client.wait_in_sync()
        site.change_identities(with_mistake=True)
        assert site.run("dual-write"), site.output
        write = site.client.writer_with_one_ack()
        write(-1)
        site.client.elect_preferred_leaders()
        assert run_into_the_mistake(site)
        write(-2)
        if is_on_all:
            assert site.run("rollback"), site.output
            site.require_healthy("afterwards")
            return
        assert not site.run("rollback", STALL_S)
        accept = 'accept = ["unreplicated-messages:orders-0"]'
        assert accept in site.output
        site.add_to_plans(accept)
        assert site.run("rollback"), site.output
        assert site.client.lost(timeout_s=10) == {(0, -2)}, "the refusal was right"


@pytest.mark.nightly
def test_a_rollback_from_kraft_mode_succeeds_although_brokers_deny_the_controllers_requests(tmp_path):
    design = Design("sasl", True, Link.CONTROLLER_TO_BROKER, "missing-right", is_late=True)
    with running_site(design, tmp_path) as site:
        assert site.run("kraft-brokers"), site.output
        site.change_identities(with_mistake=True)
        assert site.run("rollback", 120), site.output
        site.require_healthy("afterwards")


def roll_back_and_finalize(site):
    assert site.run("rollback"), site.output
    site.require_healthy("rolled-back")
    assert site.run("finalized"), site.output
    site.stop(ZOOKEEPER)
    site.require_healthy("finalized")


@pytest.mark.nightly
def test_a_migration_with_mutual_tls_can_be_rolled_back_then_repeated_and_finalized(tmp_path):
    with running_site(Design("certificates", has_kafkas_controller=True), tmp_path) as site:
        assert site.run("kraft-brokers"), site.output
        assert "not checked" not in site.output
        roll_back_and_finalize(site)


@pytest.mark.nightly
@needs_kdc
def test_migration_agents_survive_kerberos_ticket_expiry_and_a_zookeeper_restart(tmp_path):
    with running_site(Design("kerberos", has_kafkas_controller=False), tmp_path) as site:
        site.start_agents()
        assert site.run("quorum"), site.output
        expired_s = time.monotonic() + 2 * TICKET_LIFETIME_S
        assert site.run("kraft-brokers"), site.output
        until(lambda: time.monotonic() > expired_s, "the first tickets expire", deadline_s=3 * TICKET_LIFETIME_S)
        logins = site.kdc.logins("kafka/controller-3000.test")
        site.restart(ZOOKEEPER)
        site.require_healthy("restarted")
        until(lambda: site.kdc.logins("kafka/controller-3000.test") > logins, "a new ticket", deadline_s=60)
        roll_back_and_finalize(site)
        assert not (tmp_path / "notifications").exists()
