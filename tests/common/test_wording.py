import pytest

from pykraft.common.wording import counted, listed, some, some_lines


def test_a_noun_is_singular_only_for_a_count_of_1():
    assert [counted(number, "topic") for number in (0, 1, 1200)] == ["0 topics", "1 topic", "1,200 topics"]
    assert [counted(number, "batch", "batches") for number in (1, 2)] == ["1 batch", "2 batches"]


@pytest.mark.parametrize(("items", "text"), [([], ""), ([0], "0"), ([1, 2], "1 and 2"), ("abc", "a, b and c")])
def test_the_last_item_of_a_list_is_joined_with_and(items, text):
    assert listed(items) == text


def test_a_long_list_is_shortened_and_ends_with_the_number_of_omitted_items():
    assert [some(range(count), 2) for count in (2, 3, 1202)] == ["0, 1", "0, 1 and 1 more", "0, 1 and 1,200 more"]
    assert [some_lines(lines, 2) for lines in ("ab", "abc")] == [["a", "b"], ["a", "b", "and 1 more"]]
