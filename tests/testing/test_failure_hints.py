"""A test that misreads the result of a call gets advice, and an unrelated error of the same type gets none."""

import contextlib

import pytest

from pykraft import testing
from pykraft.errors import PykraftError
from pykraft.testing.failure_hints import hint_for

pytestmark = pytest.mark.integration
pytest_plugins = ["pytester"]


@pytest.fixture(scope="module")
def c():
    with testing.cluster(1) as c:
        c.produce("orders", "tea")
        yield c


def partitions(c):
    return c.read(lambda image: image.topics_by_name["orders"].partitions)


def compare_value(c, expected):
    assert c.records("orders")[0].value == expected


def compare_isr(c, expected):
    assert partitions(c)[0].isr == expected


def read_too_early(c):
    assert c.read(lambda image: len(image.brokers)) == 2


def wait_for_a_list(c):
    c.wait(lambda image: image.topics_by_name["orders"].partitions[0].isr == [1], timeout_s=0.1)


def use_after_the_block(_):
    with testing.cluster(1) as stopped:
        pass
    stopped.produce("orders", "tea")


def hint_after(mistake, c):
    with pytest.raises((AssertionError, AttributeError, KeyError, TypeError, PykraftError)) as raised:
        mistake(c)
    return hint_for(raised.value, ["kraft_cluster"])


@pytest.mark.parametrize(
    ("mistake", "advice"),
    [
        (lambda c: [partition.leader for partition in partitions(c)], "`partitions`"),
        (lambda c: c.wait_records("orders").value, "take [0]"),
        (lambda c: c.leader("orders", 0), "partitions[0].leader"),
        (lambda c: c.broker(1).leaders["orders"], "a topic and a partition"),
        (lambda c: c.wait_request("BrokerHeartbeat").response["error_code"], "response.error_code"),
        (lambda c: compare_value(c, "tea"), "are bytes"),
        (lambda c: compare_isr(c, [1]), "sorted(isr)"),
        (lambda c: c.bootstrap_servers(), "leave out the parentheses"),
        (lambda c: contextlib.ExitStack().enter_context(c.on("DeleteAcls", drop=True, optional=True)), "rule.remove()"),
        (wait_for_a_list, "sorted(isr)"),
        (read_too_early, "use wait()"),
        (use_after_the_block, "yield the handle"),
        (lambda c: c.wait_request("BrokerHeartbeat").message.brokerId, "snake case"),
    ],
)
def test_a_misread_result_gets_a_hint(c, mistake, advice):
    assert advice in hint_after(mistake, c)


@pytest.mark.parametrize(
    "mistake",
    [
        lambda c: [c].value,
        lambda c: (3).foo,
        lambda c: str(c)(),
        lambda c: partitions.value,
        lambda c: [c.brokers].value,
        lambda c: c.broker(1).leaders["orders", 99],
        lambda c: compare_value(c, b"coffee"),
        lambda c: compare_isr(c, (2,)),
    ],
)
def test_another_failure_gets_no_hint(c, mistake):
    assert hint_after(mistake, c) is None


def test_a_replay_that_was_never_advanced(kraft_replay):
    with pytest.raises(PykraftError) as raised:
        kraft_replay(testing.EXAMPLE_LOG).wait(lambda image: image.topics_by_name, timeout_s=0.1)
    assert "advance()" in hint_for(raised.value, ["kraft_replay"])
    assert hint_for(raised.value, ["kraft_controller"]) is None


def test_flat_assignments(c):
    with pytest.raises(PykraftError, match=r"assignments=\[1\].*\[\[2, 3\]\]"):
        c.create_topic("audit", assignments=[1])


def test_an_option_without_its_name(c):
    with pytest.raises(PykraftError, match="name=value"):
        c.inject("freeze", 1)


def test_a_topic_in_place_of_a_group(c):
    with pytest.raises(PykraftError, match=r"give the group\.id"):
        c.wait_consumed("orders", timeout_s=1)


@pytest.mark.parametrize(("first_line", "has_hint"), [("from pykraft import testing", True), ("", False)])
def test_without_a_fixture_only_a_module_that_imports_pykraft_gets_hints(pytester, first_line, has_hint):
    imports = f"{first_line}\nfrom pykraft.protocol.messages.metadata_request import MetadataRequestData"
    pytester.makepyfile(f"{imports}\ndef test_it(): MetadataRequestData()['topics']")
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1)
    assert ("are attributes" in result.stdout.str()) == has_hint
