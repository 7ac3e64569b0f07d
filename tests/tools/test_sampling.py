"""The mark `sample` leaves some parameter sets of a test to the nightly run, but never all."""

from types import SimpleNamespace

import pytest

from tests.support.sampling import outside_the_sample

sample = pytest.mark.sample


def item(function, parameters, *marks):
    return SimpleNamespace(
        nodeid=f"{function}[{parameters}]",
        callspec=SimpleNamespace(id=parameters),
        get_closest_marker={mark.name: mark for mark in marks}.get,
    )


@pytest.mark.parametrize(
    ("mark", "left_out"),
    [
        (sample(every=2), "bd"),
        (sample("b", "[cd]"), "ae"),
        (sample("b", every=4), "cd"),
        (sample("a", "renamed"), ""),
        (sample, ""),
        (pytest.mark.integration, ""),
    ],
)
def test_each_function_keeps_its_own_sample(mark, left_out):
    items = [item(function, each, mark) for function in ("f", "g") for each in "abcde"]
    assert "".join(each.callspec.id for each in outside_the_sample(items)) == left_out * 2


def test_a_nightly_parameter_set_takes_no_place_in_the_sample():
    mark = sample(every=3)
    items = [item("f", "a", mark, pytest.mark.nightly), item("f", "b", mark), item("f", "c", mark)]
    assert list(outside_the_sample(items)) == items[2:]
