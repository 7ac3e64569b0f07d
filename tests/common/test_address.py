import pytest

from pykraft.common.address import AddressError, HostPort


@pytest.mark.parametrize(
    ("text", "host", "port", "printed"),
    [
        ("kafka-1:9093", "kafka-1", 9093, "kafka-1:9093"),
        (":0", "", 0, ":0"),
        ("[::1]:65535", "::1", 65535, "[::1]:65535"),
        ("::1:0009093", "::1", 9093, "[::1]:9093"),
    ],
)
def test_an_address_is_parsed_and_printed(text, host, port, printed):
    address = HostPort.parse(text)
    assert (address.host, address.port, str(address)) == (host, port, printed)


@pytest.mark.parametrize("text", ["", "9093", "kafka", "kafka:", "kafka:65536", "kafka:-1", "a:٣", "a:" + "9" * 5000])
def test_a_malformed_address_is_rejected(text):
    with pytest.raises(AddressError, match="is not HOST:PORT"):
        HostPort.parse(text)
