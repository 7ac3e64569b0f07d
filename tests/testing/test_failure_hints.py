"""A test that misreads the result of a call gets advice, and an unrelated error of the same type gets none."""

import pytest

from pykraft import testing
from pykraft.errors import PykraftError
from pykraft.testing.failure_hints import hint_for

pytestmark = pytest.mark.integration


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


def hint_after(mistake, c):
    with pytest.raises((AssertionError, AttributeError, KeyError, TypeError)) as raised:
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
    ],
)
def test_a_misread_result_gets_a_hint(c, mistake, advice):
    assert advice in hint_after(mistake, c)


@pytest.mark.parametrize(
    "mistake",
    [
        lambda c: [c].value,
        lambda c: c.broker(1).leaders["orders", 99],
        lambda c: compare_value(c, b"coffee"),
        lambda c: compare_isr(c, (2,)),
    ],
)
def test_another_failure_gets_no_hint(c, mistake):
    assert hint_after(mistake, c) is None


def test_an_option_without_its_name(c):
    with pytest.raises(PykraftError, match="name=value"):
        c.inject("freeze", 1)


def test_a_topic_in_place_of_a_group(c):
    with pytest.raises(PykraftError, match=r"give the group\.id"):
        c.wait_consumed("orders", timeout_s=1)
