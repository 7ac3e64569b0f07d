"""Network addresses written as HOST:PORT."""

from ipaddress import ip_address
from typing import Final, NamedTuple, Self

from pykraft.errors import PykraftError

PORT_MAX: Final = 65_535


class AddressError(PykraftError, ValueError):
    """A text that is not a usable address."""


class HostPort(NamedTuple):
    """A host and a port. An IPv6 host has no brackets here, and has them in the text form."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse HOST:PORT. The host may be empty, or an IPv6 address with or without brackets. Raises AddressError."""
        host, colon, port = text.rpartition(":")
        digits = port.lstrip("0") or port[:1]
        if not (colon and digits.isascii() and digits.isdecimal() and len(digits) <= 5 and int(digits) <= PORT_MAX):
            raise AddressError(f"{text!r} is not HOST:PORT, such as 127.0.0.1:9093")
        return cls(host.strip("[]"), int(digits))

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def is_loopback(host: str) -> bool:
    """Return whether a host is `localhost` or a loopback IP address."""
    try:
        return host == "localhost" or ip_address(host).is_loopback
    except ValueError:
        return False
