"""Suggestions for misspelled words."""

import pytest

from pykraft.common.spelling import nearest

KNOWN = ["Fetch", "FetchSnapshot", "NOT_CONTROLLER", "--until"]


@pytest.mark.parametrize(
    ("word", "meant"),
    [("Fetsh", "Fetch"), ("not_controler", "NOT_CONTROLLER"), ("untill", "--until"), ("--x", None), ("", None)],
)
def test_a_spelling_suggestion_ignores_case_and_dashes(word, meant):
    assert nearest(word, KNOWN) == meant


@pytest.mark.parametrize(
    ("word", "known", "meant"),
    [
        ("EOI", ["EIO", "ENOSPC"], "EIO"),
        ("NotController", KNOWN, "NOT_CONTROLLER"),
        ("dual", ["dual-write", "done"], "dual-write"),
        ("start", ["status", "run"], None),
        ("freeze", ["release", "fence"], None),
        ("a", ["b"], None),
        ("ab", ["ac", "ad"], None),
        ("FetchSnapshot,Fetch", KNOWN, None),
    ],
)
def test_only_a_close_word_is_suggested(word, known, meant):
    assert nearest(word, known) == meant
