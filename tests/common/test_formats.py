import pytest

from pykraft.common.formats import FormatVersionError, check_format_version


def test_a_missing_format_version_defaults_to_1():
    assert [check_format_version(found, 2, "plan.toml") for found in (None, 1, 2)] == [1, 1, 2]


def test_a_format_version_above_the_supported_one_is_rejected_with_advice_to_upgrade():
    with pytest.raises(FormatVersionError, match=r"plan\.toml has format version 3, .* up to version 2: upgrade"):
        check_format_version(3, 2, "plan.toml")


@pytest.mark.parametrize("found", [0, -1, True, "1", 1.0, []])
def test_a_format_version_that_is_not_a_whole_number_is_rejected(found):
    with pytest.raises(FormatVersionError, match="expected a whole number"):
        check_format_version(found, 2, "plan.toml")
