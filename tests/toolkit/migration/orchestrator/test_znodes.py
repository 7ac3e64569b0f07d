"""The stored form of the orchestrator's znodes, which processes of other releases read."""

import json

import pytest

from pykraft.toolkit.migration.orchestrator.coordination.znodes import (
    ROOT,
    AgentReport,
    LastChange,
    LockOwner,
    SharedState,
    decode,
    encode,
)
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties
from pykraft.zookeeper.znodes import ZnodeError


@pytest.mark.parametrize(
    ("content", "stored"),
    [
        (
            SharedState(3, Mode.KRAFT, True, {"a": "b"}, 1.5, "back", "quorum"),
            {
                "node_id": 3,
                "mode": 2,
                "is_new": True,
                "controller": {"a": "b"},
                "changed_s": 1.5,
                "goal": "back",
                "reached": "quorum",
                "request": "",
                "is_repeat": False,
                "last": None,
            },
        ),
        (
            SharedState(request="ab", is_repeat=True, last=LastChange(3, Mode.KRAFT, 17, ["orders-0"])),
            {
                "node_id": None,
                "mode": 0,
                "is_new": False,
                "controller": {},
                "changed_s": 0.0,
                "goal": "",
                "reached": "",
                "request": "ab",
                "is_repeat": True,
                "last": {
                    "node_id": 3,
                    "mode": 2,
                    "czxid": 17,
                    "not_led": ["orders-0"],
                    "is_seen": False,
                    "raised_versions": False,
                },
            },
        ),
        (LockOwner("host, process 7", "ab"), {"who": "host, process 7", "token": "ab"}),
        (
            AgentReport(NodeProperties(Kind.BROKER, "a=1", "a=0", True), True, "failed", 1.5),
            {
                "settings": {"kind": "broker", "text": "a=1", "before": "a=0", "is_due": True},
                "runs": True,
                "failure": "failed",
                "tried_s": 1.5,
                "revision": 0,
            },
        ),
    ],
)
def test_a_znode_is_written_with_a_format_version_and_can_be_read_without_one(content, stored):
    assert json.loads(encode(content)) == {"format": 1, **stored}
    for fields in (stored, {"format": 1, "added_later": 0, **stored}):
        assert decode(ROOT, json.dumps(fields).encode(), type(content)) == content


@pytest.mark.parametrize("data", [b"{", b"[]", b'{"mode":7}'])
def test_a_malformed_state_znode_raises_an_error_with_its_path(data):
    with pytest.raises(ZnodeError, match=f"znode {ROOT} cannot be read"):
        decode(ROOT, data, SharedState)
