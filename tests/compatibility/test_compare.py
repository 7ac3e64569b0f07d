"""The comparison of two listings of the public API reports exactly the changes that break a program."""

import pytest

from tools.public_api import read, write
from tools.public_api.compare import breaks
from tools.public_api.members import describe
from tools.public_api.samples import keys


def test_a_removed_flag_is_reported():
    released = {"pykraft zk dump --raw": "takes 0..0", "pykraft zk dump --path": "takes 1..1"}
    assert breaks(released, {"pykraft zk dump --path": "takes 1..1"}) == {"pykraft zk dump --raw": "is gone"}


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("fields a b", "fields b a", "other fields at the released positions"),
        ("fields a b", "fields a new b", "other fields at the released positions"),
        ("fields a b", "fields a", "other fields at the released positions"),
        ("= 3", "= 4", "has changed"),
        ("(a, b)", "(b, a)", "a cannot be passed as before"),
        ("(a, b)", "(a, *, b)", "b cannot be passed as before"),
        ("(a)", "(a, /)", "a cannot be passed as before"),
        ("(*, a=1)", "(**options)", "a cannot be passed as before"),
        ("(**options)", "(a=1)", "options cannot be passed as before"),
        ("(*values)", "(a=1, *values)", "values cannot be passed as before"),
        ("(a=1)", "(a=2)", "a has another default"),
        ("(a=1)", "(a)", "a has another default"),
        ("(a)", "(a, *, b)", "newly requires b"),
        ("(a)", "async (a)", "has changed"),
        ("()", "", "has changed"),
        ("requires", "requires --data", "newly requires --data"),
        ("requires --a|--b", "requires --a", "newly requires --a"),
        ("takes 0..0", "takes 0..1", "another number of values"),
        ("takes 1..inf", "takes 1..1", "another number of values"),
        ("takes 1..1 repeated", "takes 1..1", "cannot be repeated"),
        ("takes 1..1 of a|b", "takes 1..1 of a", "fewer choices"),
        ("takes 1..1", "takes 1..1 of a", "fewer choices"),
    ],
)
def test_a_change_that_narrows_the_public_api_is_reported(old, new, reason):
    assert reason in breaks({"name": old}, {"name": new})["name"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("fields a b", "fields a b new"),
        ("", "(a)"),
        ("(a, *, b)", "(a=1, b=2, c=3, **more)"),
        ("(a, /)", "(renamed)"),
        ("requires --stage #1", "requires --stage|--until"),
        ("takes 1..1 of a", "takes 1..inf repeated of a|b"),
        ("takes 1..1 of a", "takes 1..1"),
    ],
)
def test_a_change_that_only_widens_the_public_api_is_accepted(old, new):
    assert breaks({"name": old}, {"name": new, "added": ""}) == {}


def test_the_public_api_listing_of_a_class_includes_its_instance_attributes(tmp_path):
    class Thing:
        __module__ = "pykraft.thing"

        def __init__(self, size=1):
            self.size, self._hidden = size, 0

        async def grow(self, *, by=2.0):
            self.grown = by

    write(tmp_path / "names.txt", describe("Thing", Thing))
    assert read(tmp_path / "names.txt") == {
        "Thing": "(size=1)",
        "Thing.size": "",
        "Thing.grown": "",
        "Thing.grow": "async (*, by=2.0)",
    }


def test_the_public_api_listing_of_json_output_includes_nested_keys():
    document = {"stages": [{"state": "done"}], "brokers": {"7": {"rack": None}}}
    assert set(keys("c", [document])) == {
        "c .stages",
        "c .stages[].state",
        "c .brokers",
        "c .brokers.*",
        "c .brokers.*.rack",
    }
