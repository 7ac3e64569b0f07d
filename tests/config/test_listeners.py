"""An error in a list of listeners, protocols or voters names the entry to correct."""

import pytest

from pykraft.config.errors import ConfigError
from pykraft.config.listeners import parse_listeners, parse_protocol_map, parse_voters


@pytest.mark.parametrize(
    ("parse", "valid", "invalid"),
    [
        (parse_listeners, "A://a:1", "b:2"),
        (parse_protocol_map, "A:SSL", "B:TLS"),
        (parse_protocol_map, "A:SSL", "PLAINTEXT"),
        (parse_voters, "1@a:1", "b:2"),
        (parse_voters, "1@a:1", "1@b:2"),
        (parse_voters, "1@a:1", "-2@b:2"),
        (parse_voters, "1@a:1", "2@3@b:2"),
    ],
)
def test_the_error_for_a_listener_protocol_or_voter_list_quotes_only_the_invalid_entry(parse, valid, invalid):
    with pytest.raises(ConfigError) as raised:
        parse(f"{valid},{invalid}")
    assert repr(invalid) in str(raised.value)
    assert valid not in str(raised.value)


def test_listener_names_that_differ_only_in_case_are_duplicates():
    with pytest.raises(ConfigError, match="INTERNAL"):
        parse_listeners("Internal://a:1,internal://a:2")
