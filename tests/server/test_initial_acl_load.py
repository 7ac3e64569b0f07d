"""Whom a controller with an authorizer serves before a leader has given it the ACLs."""

import json

import pytest
import trio

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import vote_request
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.security.client import ClientSecurity
from pykraft.testing import quorum
from pykraft.testing.controllers.controller_handle import thread_of
from pykraft.testing.controllers.quorum_handle import Quorum, quorum_nodes
from tests.security.sasl_listeners import PLAIN, login
from tests.server.client import envelope
from tests.support.command import started
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.expiry]

OPEN_BY_DEFAULT = {"authorizer_class_name": STANDARD_AUTHORIZER, "allow_everyone_if_no_acl_found": True}
SASL = {
    "listener_security_protocol_map": "CONTROLLER:SASL_PLAINTEXT",
    "sasl_enabled_mechanisms": "PLAIN",
    "sasl_mechanism_controller_protocol": "PLAIN",
    "listener_name_controller_plain_sasl_jaas_config": f'{PLAIN} required username="voter" password="voter"'
    ' user_voter="voter" user_app="app";',
}
ONLY_VOTERS = CreateAclsRequestData([AclCreation(4, "kafka-cluster", 3, "User:voter", "*", 2, 3)])
DENIED = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
ALL_ACLS = DescribeAclsRequestData(1, None, 1, None, None, 1, 1)


def ask(node, request, user=None):
    async def run():
        security = None if user is None else ClientSecurity.of_client(login("PLAIN", user, user))
        async with connected(node.address, 30, security) as client:
            return await client.ask(request, response_class(request.API_KEY))

    return trio.run(run)


def accepts(node):
    try:
        return ask(node, ALL_ACLS, "voter") is not None
    except NodeRequestError:
        return False


def vote(q):
    partition = vote_request.PartitionData(0, 500, 2, last_offset_epoch=499, last_offset=10**6)
    return vote_request.VoteRequestData(q.cluster_id, -1, [vote_request.TopicData("__cluster_metadata", [partition])])


def test_a_restarted_voter_serves_only_super_users_until_it_has_a_leader():
    with quorum(super_users="User:voter", **OPEN_BY_DEFAULT, **SASL) as q:
        assert ask(q.leader, ONLY_VOTERS, "voter").results[0].error_code == 0
        for each in q.controllers.values():
            each.wait(lambda image: image.acls)
        q.kill()
        thread_of(q[1]).launch()
        until(lambda: accepts(q[1]), "the voter listens", deadline_s=30)
        assert ask(q[1], vote(q), "app").error_code == ErrorCode.UNKNOWN_SERVER_ERROR
        assert ask(q[1], ALL_ACLS, "app").error_code == ErrorCode.NOT_CONTROLLER
        assert ask(q[1], envelope(ALL_ACLS, 3), "app").error_code == ErrorCode.NOT_CONTROLLER
        assert ask(q[1], ALL_ACLS, "voter").error_code == 0
        q[2].start()
        for each in (q[1], q[2]):
            until(
                lambda node=each: ask(node, vote(q), "app").error_code == DENIED, "the ACLs are loaded", deadline_s=30
            )


def test_a_fixtures_plaintext_voters_are_super_users_and_its_clients_are_not():
    with quorum(**OPEN_BY_DEFAULT) as q:
        assert ask(q.leader, ONLY_VOTERS).results[0].error_code == 0
        q.kill()
        q.start()
        assert ask(q.leader, vote(q)).error_code == DENIED


def test_voters_that_are_no_super_users_elect_nobody_and_say_why(caplog, tmp_path):
    q = Quorum.of(quorum_nodes(tmp_path, 2, **OPEN_BY_DEFAULT, **SASL))
    try:
        for each in q.controllers.values():
            thread_of(each).launch()
        until(lambda: "No leader for" in caplog.text, "a voter warns", deadline_s=30)
        # The voters stop one after the other, so a later warning may report a refused connection.
        lines = [each.getMessage() for each in caplog.records if each.levelname == "WARNING"]
    finally:
        q.stop()
    assert 1 <= sum("'User:voter' is not in super.users" in each for each in lines) <= 2
    assert all("super.users" in each for each in lines if "No leader for" in each)


def test_the_plaintext_voters_of_one_process_elect_a_leader(tmp_path):
    options = "--data", tmp_path, "--listen", "127.0.0.1:0", "--controllers", 3
    with started("controller", *options, "--override", f"authorizer.class.name={STANDARD_AUTHORIZER}") as running:
        until(lambda: json.loads(running.line())["event"] == "ready", "the quorum is ready", deadline_s=60)
