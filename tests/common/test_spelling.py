"""The word that a user probably meant."""

import pytest

from pykraft.common.spelling import nearest

KNOWN = ["Fetch", "FetchSnapshot", "NOT_CONTROLLER", "--until"]


@pytest.mark.parametrize(
    ("word", "meant"),
    [("Fetsh", "Fetch"), ("not_controler", "NOT_CONTROLLER"), ("untill", "--until"), ("--x", None), ("", None)],
)
def test_the_known_spelling_is_returned_whatever_the_case_and_dashes(word, meant):
    assert nearest(word, KNOWN) == meant


def test_a_lower_similarity_accepts_a_distant_word():
    assert nearest("ch", KNOWN) is None
    assert nearest("ch", KNOWN, similarity_min=0) == "Fetch"
    assert nearest("ch", [], similarity_min=0) is None
