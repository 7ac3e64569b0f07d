"""A report highlights the message field that differs, and highlights nothing if it cannot identify the field."""

from pykraft.conformance.pages.marks import marks
from pykraft.conformance.rows import compared

PATH = "CreateTopicsResponse.topics[].errorCode"


def response(*codes):
    return "CreateTopicsResponse", {"topics": [{"errorCode": code} for code in codes]}


def test_a_mismatched_field_is_highlighted_in_the_last_response_that_contains_the_wrong_value():
    row = compared(PATH, 36, 42)
    messages = [response(42), response(0, 42), response(0), ("OtherResponse", {"topics": [{"errorCode": 42}]})]
    assert marks(messages, [row]) == {(1, "topics", 1, "errorCode"): row}


def test_a_field_compared_in_several_responses_is_highlighted_only_where_the_comparison_failed():
    rows = [compared("errorCode", *each) for each in [(0, 0, "a"), (37, 0, "b"), (38, 38, "c")]]
    assert marks([response(0), response(0), response(0), response(38)], rows) == {
        (2, "topics", 0, "errorCode"): rows[1]
    }
    assert marks([response(0, 0, 38), response(0)], rows) == {(0, "topics", 1, "errorCode"): rows[1]}
    assert marks([response(0), response(38)], rows) == {}


def test_matching_values_and_comparisons_without_a_field_path_are_not_highlighted():
    assert marks([response(0)], [compared(PATH, 0, 0), compared("number of topics", 1, 0)]) == {}
