"""Reads PEM as Kafka does: any white space may stand in the place of line breaks. OpenSSL needs the line breaks.

Source: DefaultSslEngineFactory.PemParser, RFC 7468.
"""

from base64 import b64decode, b64encode
from typing import Final, NamedTuple

_LINE_CHARACTERS: Final = 64


class PemBlock(NamedTuple):
    """One key or certificate. `headers` are lines such as `DEK-Info: …` of OpenSSL's traditional encrypted keys."""

    label: str
    der: bytes
    headers: tuple[str, ...] = ()

    def __repr__(self) -> str:
        return f"PemBlock({self.label})"  # The content may be a secret.

    @property
    def is_encrypted(self) -> bool:
        return any("ENCRYPTED" in text for text in (self.label, *self.headers))

    def __bytes__(self) -> bytes:
        text = b64encode(self.der).decode()
        lines = [text[start : start + _LINE_CHARACTERS] for start in range(0, len(text), _LINE_CHARACTERS)]
        headers = [*self.headers, ""] if self.is_encrypted and self.headers else []
        return "\n".join([f"-----BEGIN {self.label}-----", *headers, *lines, f"-----END {self.label}-----\n"]).encode()


def pem_blocks(text: str, kind: str) -> list[PemBlock]:
    """Return the blocks whose label ends with `kind`. Text around blocks is skipped. Raises ValueError."""
    blocks = []
    for piece in text.split("-BEGIN")[1:]:
        label, _, rest = piece.partition("-")
        label = " ".join(label.split())
        if not label.endswith(kind):
            continue
        body, end, _ = rest.partition("-END")
        if not end:
            raise ValueError("a PEM block has no end")
        lines = body.strip("-").splitlines()
        content = "".join(word for line in lines if ":" not in line for word in line.split())
        der = b64decode(content + "=" * (-len(content) % 4), validate=True)
        blocks.append(PemBlock(label, der, tuple(line.strip() for line in lines if ":" in line)))
    return blocks
