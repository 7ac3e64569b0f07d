"""Helpers that run `log follow` and `log view` against a live quorum, and change its metadata without a broker."""

import json
import re
from contextlib import suppress
from functools import partial
from itertools import dropwhile

import msgspec

import pykraft
from pykraft.cli.main import main
from pykraft.common.address import HostPort
from pykraft.core.controller.authorizer import AclOperation
from pykraft.lab.process import EventProcess
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages.alter_client_quotas_response import AlterClientQuotasResponseData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_acls_response import CreateAclsResponseData
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.transport import BlockingConnection, FrameError
from tests.support import waiting
from tests.support.command import PYKRAFT
from tests.support.proxies import open_directly

DEADLINE_S = 120.0
until = partial(waiting.until, deadline_s=DEADLINE_S, poll_s=0.05)
CLUSTER, LITERAL, DENY, ALLOW = 4, 3, 2, 3


def send(address, request, response):
    with BlockingConnection(*HostPort.parse(address), "test", DEADLINE_S) as connection:
        return connection.ask(request, 1, response)


def set_quota(addresses, user):
    """Have whichever controller leads commit a quota for a user."""
    entry = quotas.EntryData([quotas.EntityData("user", user)], [quotas.OpData("producer_byte_rate", 1024.0)])
    request = quotas.AlterClientQuotasRequestData(entries=[entry])

    def is_set(address):
        with suppress(OSError, FrameError):
            return not send(address, request, AlterClientQuotasResponseData).entries[0].error_code

    until(lambda: any(map(is_set, addresses)), f"the quota of {user} is set")


def require_only_cluster_action(address, capsys):
    """Assert that reading the live log needs ClusterAction and no other permission.

    The controller's authorizer must allow everything until there is an ACL.
    """

    def create(*entries):
        acl = partial(AclCreation, CLUSTER, "kafka-cluster", LITERAL, "User:ANONYMOUS", "*")
        request = CreateAclsRequestData(creations=[acl(*entry) for entry in entries])
        until(lambda: not send(address, request, CreateAclsResponseData).results[0].error_code, "ACLs are created")

    command = ["log", "stats", "--bootstrap-controller", address]
    create((AclOperation.ALTER, ALLOW))
    until(lambda: main(command) == 2, "the command is rejected")
    assert "needs the operation ClusterAction" in capsys.readouterr().err
    create((AclOperation.CLUSTER_ACTION, ALLOW), (AclOperation.ALTER, DENY), (AclOperation.DESCRIBE, DENY))
    until(lambda: main(command) == 0, "ClusterAction is enough")


def after_first_elections(changes):
    """Return `changes` without the controller elections at its start.

    A reader that starts from a snapshot does not see them. There are several if the first leader was replaced at once.
    """
    return [*dropwhile(lambda change: change["kind"] == "controller-election", changes)]


class LiveReaders:
    """A context manager that runs `log follow` and `log view` against the controller at `address`."""

    def __init__(self, address, directory):
        command = [*PYKRAFT, "log"]
        source = "--bootstrap-controller", address
        self.follow = EventProcess("follow", [*command, "follow", *source, "--from", "1", "--json"], directory)
        self.view = EventProcess("view", [*command, "view", *source, "--no-browser"], directory)

    def __enter__(self):
        self.follow.start()
        self.view.start()
        return self

    def __exit__(self, *_):
        for process in (self.follow, self.view):
            if process.running:
                process.kill()

    def wait_for(self, user):
        """Wait until `log follow` and `log view` show a user's quota, and return the offset of its record."""
        offset = self.follow.wait_event(lambda change: f"user {user}," in change["text"], user, DEADLINE_S)["offset"]
        until(lambda: self._shown()[1] >= offset, f"the page has offset {offset}")
        return offset

    def _shown(self, offset=None):
        """Return the number and offset of the change that `log view` shows at `offset` (default: the newest)."""
        link = self.view.wait_event(lambda event: True, "served the page", DEADLINE_S)["ui"]
        query = "" if offset is None else f"?at={offset}"
        with open_directly(f"{link}view{query}", timeout=DEADLINE_S) as response:
            found = re.search(r"Change ([\d,]+) of [\d,]+, offset ([\d,]+)", response.read().decode())
        return (0, -1) if found is None else tuple(int(each.replace(",", "")) for each in found.groups())

    def require_same_as(self, data, first_user, last_user):
        """Assert that `log follow` and `log view` show the changes stored in the data directory `data`, and stop them.

        The comparison covers at least the records from the quota of `first_user` to that of `last_user`. Return the
        expected changes.
        """
        first, last = self.wait_for(first_user), self.wait_for(last_user)
        log = pykraft.open_log(data)
        start = max(1, log.reader.start_offset)  # A controller that joined late has begun with a snapshot.
        assert start <= first
        history = log.history(start=start, until=last)
        expected = after_first_elections(json.loads(msgspec.json.encode(each)) for each in history)
        followed = (each for each in self.follow.events if start <= each["offset"] <= last)
        assert after_first_elections(followed) == expected
        steps = [
            step.offset for step in iter(History().read(log.reader).__next__, None) if first <= step.offset <= last
        ]
        number = self._shown(steps[0])[0]
        assert [self._shown(offset) for offset in steps] == [*enumerate(steps, number)]
        assert (self.follow.stop(), self.view.stop()) == (0, 0)
        return expected
