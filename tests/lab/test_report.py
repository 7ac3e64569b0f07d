"""The report of a lab migration, and the checks that decide whether it has passed."""

import json
from dataclasses import replace

import pytest

from pykraft.lab.clients import Accounts
from pykraft.lab.errors import LabError
from pykraft.lab.facts import Znode
from pykraft.rehearsal.lab_migrate.claim import claim_problems
from pykraft.rehearsal.lab_migrate.report import DETAILS_SHOWN_MAX, Check, Report, RunStage
from pykraft.rehearsal.lab_migrate.scenario import Scenario
from tests.lab.helpers import require_whole

WHOLE = Accounts.from_report(
    {
        "event": "report",
        "sent": 10,
        "acked": 10,
        "received": 10,
        "failed": 0,
        "lost": 0,
        "duplicated": 0,
        "out_of_order": 0,
        "longest_stall_ms": 812,
        "longest_receive_ms": 900,
        "drained": True,
        "errors": [],
    }
)


@pytest.mark.parametrize(
    "bad",
    [
        {"lost": 1},
        {"duplicated": 1},
        {"out_of_order": 1},
        {"failed": 1},
        {"acked": 9},
        {"drained": False},
    ],
)
def test_any_lost_duplicated_or_reordered_message_fails_the_message_check(bad: dict[str, int]) -> None:
    assert WHOLE.is_whole
    require_whole(WHOLE)
    accounts = replace(WHOLE, **bad)  # type: ignore[arg-type]  # the fields are ints and a bool
    assert not accounts.is_whole
    with pytest.raises(LabError, match="messages were lost"):
        require_whole(accounts)


def report(*checks: Check) -> Report:
    return Report(
        ("pykraft",),
        "3.9.1",
        3,
        "/folder",
        stages=[RunStage("first", 1.5, "detail"), RunStage("second")],
        driver=[("DUAL_WRITE", 17.8)],
        messages=WHOLE,
        checks=list(checks),
    )


def test_a_report_passes_when_all_checks_do_and_nothing_failed() -> None:
    assert report(Check("one"), Check("two")).passed
    assert not report(Check("one"), Check("two", ("wrong",))).passed
    assert not report().passed
    failed = report(Check("one"))
    failed.failure = "broker 1 is gone"
    assert not failed.passed
    assert "FAILED: broker 1 is gone" in failed.to_text()


def test_the_text_report_lists_stages_message_counts_and_the_first_problems() -> None:
    problems = tuple(f"problem {number}" for number in range(DETAILS_SHOWN_MAX + 2))
    text = report(Check("ZooKeeper and the metadata log agree", problems)).to_text()
    assert "   1.5 s  first: detail" in text
    assert "failed  second" in text
    assert "10 sent, 10 acknowledged, 10 received" in text
    assert "0 lost, 0 duplicated, 0 out of order" in text
    assert "FAILED  ZooKeeper and the metadata log agree" in text
    assert "problem 9" in text
    assert "problem 10" not in text
    assert "and 2 more" in text
    assert text.endswith("NOT passed; logs in /folder")


def test_the_report_lists_each_skipped_feature_with_the_reason() -> None:
    made = report(Check("one"))
    made.left_out = {"ACLs": "brokers of 3.4 refuse any authorizer"}
    assert "  without ACLs: brokers of 3.4 refuse any authorizer\n" in made.to_text()
    assert made.to_json()["left_out"] == made.left_out


@pytest.mark.parametrize(
    ("controllers", "name"),
    [
        (("pykraft",), "pykraft"),
        (("3.9.1",), "Kafka's 3.9.1 controller"),
        (("pykraft", "pykraft", "3.9.1"), "3 controllers (pykraft, 3.9.1)"),
    ],
)
def test_the_reports_first_line_names_the_brokers_and_the_target_controllers(
    controllers: tuple[str, ...], name: str
) -> None:
    made = report(Check("one"))
    made.controllers = controllers
    first, _, _ = made.to_text().partition("\n")
    assert first == f"Migration of 3 Kafka 3.9.1 brokers from ZooKeeper to {name}"


@pytest.mark.parametrize(
    ("controllers", "summary"),
    [(("pykraft",) * 3, "pykraft"), (("3.9.1", "3.8.1"), "kafka"), (("pykraft", "3.9.1"), "mixed")],
)
def test_the_json_report_lists_the_controllers_and_summarizes_them_as_pykraft_kafka_or_mixed(
    controllers: tuple[str, ...], summary: str
) -> None:
    content = replace(report(), controllers=controllers).to_json()
    assert (content["controller"], content["controllers"]) == (summary, controllers)


def test_the_json_report_has_checks_driver_states_and_message_figures() -> None:
    content = json.loads(json.dumps(report(Check("one", detail="5 facts")).to_json()))
    assert content["passed"] is True
    assert content["checks"] == [{"name": "one", "passed": True, "detail": "5 facts", "problems": []}]
    assert content["driver"] == [{"state": "DUAL_WRITE", "at_s": 17.8}]
    assert content["messages"]["longest_stall_ms"] == 812


def claim(
    controller: bytes = b'{"version":2,"brokerid":3000,"timestamp":"1700000000000","kraftControllerEpoch":7}',
    epoch: bytes = b"5",
    migration: bytes = b'{"version":0,"kraft_controller_id":3000,"kraft_controller_epoch":7,'
    b'"kraft_metadata_offset":99,"kraft_metadata_epoch":7}',
    ephemeral: bool = False,
) -> list[str]:
    tree = {
        "/controller": Znode(controller, 0, ephemeral),
        "/controller_epoch": Znode(epoch, 5, False),
        "/migration": Znode(migration, 9, False),
    }
    return claim_problems(tree, 3000, 4, 100)


def test_controller_znodes_as_kafka_writes_them_pass_the_check() -> None:
    assert claim() == []
    assert claim_problems({}, 3000, 0, 0) == ["/controller is missing"]


def test_each_wrong_value_in_the_controller_znodes_is_reported() -> None:
    assert claim(ephemeral=True) == ["/controller is ephemeral"]
    assert claim(epoch=b"4") == ["/controller_epoch is 4"]
    assert claim(b'{"version":2,"brokerid":0,"timestamp":1,"kraftControllerEpoch":7}') == [
        "/controller names 0",
        "the timestamp of /controller is not a string",
    ]
    late = (
        b'{"version":0,"kraft_controller_id":3000,"kraft_controller_epoch":6,'
        b'"kraft_metadata_offset":101,"kraft_metadata_epoch":7}'
    )
    assert claim(migration=late) == [
        "/migration and /controller are of different KRaft epochs",
        "/migration is at offset 101, the log ends at 100",
    ]


def test_a_metadata_mismatch_report_says_where_the_wrong_value_was_found() -> None:
    scenario = Scenario(3, 50, expected={"config/topics/a/x": "1", "acl/gone": None}, gone_topics={"doomed"})
    assert scenario.missed({"config/topics/a/x": "1"}, "the image") == []
    facts: dict[str, object] = {"config/topics/a/x": "2", "acl/gone": True, "config/topics/doomed/y": "3"}
    assert scenario.missed(facts, "ZooKeeper") == [
        "config/topics/a/x: ZooKeeper has '2', expected '1'",
        "acl/gone: ZooKeeper has True, expected None",
        "config/topics/doomed/y: ZooKeeper still has this value of a deleted topic",
    ]
