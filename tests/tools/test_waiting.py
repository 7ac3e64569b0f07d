"""The waits of tests with threads or processes: what they repeat, and how they fail."""

import pytest

from tests.support.waiting import eventually, until, until_equal


def test_eventually_repeats_all_assertions_until_they_pass_together():
    states = iter([(1, 0), (0, 1), (1, 1), (2, 2)])

    @eventually
    def passed():
        first, second = state = next(states)
        assert first
        assert second
        return state

    assert passed == (1, 1)


def test_eventually_fails_with_the_last_assertion():
    def check():
        assert sorted("ba") == ["b"], "the cause"

    with pytest.raises(AssertionError, match="the cause"):
        eventually(check, deadline_s=0.02)


def test_eventually_refuses_a_condition():
    with pytest.raises(TypeError, match="until"):
        eventually(lambda: False)


def test_the_short_forms_return_or_show_what_they_saw():
    assert until(iter([None, 0, 7]).__next__) == 7
    until_equal(iter([1, 0]).__next__, 0)
    with pytest.raises(AssertionError, match=r"(?s)a leader.*all are fenced"):
        until(lambda: None, "a leader", lambda: "all are fenced", deadline_s=0)
    with pytest.raises(AssertionError, match=r"\[1\] != \[2\]"):
        until_equal(lambda: [1], [2], deadline_s=0)


@pytest.mark.parametrize("error", [AssertionError, OSError])
def test_an_exception_in_a_condition_ends_the_wait_unless_it_is_named(error):
    def condition():
        if failures:
            raise failures.pop()
        return True

    failures = [error]
    with pytest.raises(error):
        until(condition)
    failures = [error]
    assert until(condition, retried=(error,))
