"""Config values are read, checked and shown as Kafka's ConfigDef does."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import split
from pykraft.config.values import (
    ConfigType,
    ConfigValue,
    ConfigValueError,
    at_least,
    between,
    one_of,
    parse_value,
    value_text,
)


@pytest.mark.parametrize(
    ("value_type", "text", "value"),
    [
        (ConfigType.BOOLEAN, " TRUE ", True),
        (ConfigType.BOOLEAN, "False", False),
        (ConfigType.SHORT, "-32768", -32768),
        (ConfigType.INT, "+7", 7),
        (ConfigType.INT, " 2147483647 ", 2147483647),
        (ConfigType.LONG, "-9223372036854775808", -(2**63)),
        (ConfigType.DOUBLE, "1e3", 1000.0),
        (ConfigType.DOUBLE, ".5d", 0.5),
        (ConfigType.DOUBLE, "Infinity", math.inf),
        (ConfigType.LIST, "", ()),
        (ConfigType.LIST, " a , b,", ("a", "b", "")),
        (ConfigType.STRING, " x ", "x"),
        (ConfigType.CLASS, "a.B", "a.B"),
        (ConfigType.PASSWORD, " p ", "p"),
    ],
)
def test_values_are_parsed_according_to_their_config_type(
    value_type: ConfigType, text: str, value: ConfigValue
) -> None:
    assert parse_value("key", text, value_type) == value


@pytest.mark.parametrize(
    ("value_type", "text"),
    [
        (ConfigType.BOOLEAN, "yes"),
        (ConfigType.BOOLEAN, ""),
        (ConfigType.SHORT, "32768"),
        (ConfigType.INT, "2147483648"),
        (ConfigType.INT, "1_0"),
        (ConfigType.INT, "1.0"),
        (ConfigType.INT, ""),
        (ConfigType.LONG, "9223372036854775808"),
        (ConfigType.LONG, "0x1"),
        (ConfigType.DOUBLE, "one"),
        (ConfigType.DOUBLE, "1_0.5"),
        (ConfigType.DOUBLE, "inf"),
    ],
)
def test_an_unparsable_value_is_rejected_with_its_key(value_type: ConfigType, text: str) -> None:
    with pytest.raises(ConfigValueError, match=r"for configuration the\.key"):
        parse_value("the.key", text, value_type)


@pytest.mark.integration
@given(st.integers())
def test_integers_outside_32_bits_are_rejected(number: int) -> None:
    if -(2**31) <= number < 2**31:
        assert parse_integer(str(number), 32) == number
    else:
        with pytest.raises(ValueError, match="32 bits"):
            parse_integer(str(number), 32)


@pytest.mark.integration
@given(st.floats(allow_nan=False))
def test_a_formatted_double_parses_to_the_same_value(value: float) -> None:
    assert parse_value("key", value_text(value), ConfigType.DOUBLE) == value


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (True, "true"),
        (False, "false"),
        (-2, "-2"),
        (("a", "b"), "a,b"),
        ((), ""),
        ("x", "x"),
        (0.5, "0.5"),
    ],
)
def test_values_are_formatted_as_in_kafka(value: ConfigValue, text: str) -> None:
    assert value_text(value) == text


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("", [""]),
        (",", []),
        ("a", ["a"]),
        ("a,", ["a"]),
        ("a,,b,,", ["a", "", "b"]),
        (",a", ["", "a"]),
    ],
)
def test_lists_are_split_as_java_splits_them(text: str, parts: list[str]) -> None:
    assert split(text) == parts


def test_range_validators_include_both_bounds() -> None:
    at_least(1)("a.key", 1)
    for value in (1, 3):
        between(1, 3)("a.key", value)
    between(0, 1)("a.key", math.nan)
    with pytest.raises(ConfigValueError, match=r"^Invalid value 0 for configuration a\.key: Value must be at least 1$"):
        at_least(1)("a.key", 0)
    with pytest.raises(ConfigValueError, match="Value must be no more than 3"):
        between(1, 3)("a.key", 4)


def test_one_of_validates_every_element_of_a_list() -> None:
    check = one_of(("a", "b"))
    check("a.key", ("a", "b", "a"))
    check("a.key", ())
    with pytest.raises(
        ConfigValueError, match=r"^Invalid value c for configuration a\.key: String must be one of: a, b$"
    ):
        check("a.key", ("a", "c"))
    with pytest.raises(ConfigValueError):
        check("a.key", "A")
