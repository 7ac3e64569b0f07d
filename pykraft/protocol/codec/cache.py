"""Caches the compiled decoders and encoders. Each is compiled on first use."""

from collections.abc import Callable
from typing import Any, Final, Protocol, TypeVar

from pykraft.protocol.codec import compiler
from pykraft.protocol.codec.failures import READ_FAILURES, decode_prefix_carefully
from pykraft.protocol.layout import check_version
from pykraft.protocol.structs import TopStruct

M = TypeVar("M", bound=TopStruct)
M_co = TypeVar("M_co", bound=TopStruct, covariant=True)
M_contra = TypeVar("M_contra", bound=TopStruct, contravariant=True)


class Decoder(Protocol[M_co]):
    """Decodes one version of a message from `data[start:]`. `start` must not be negative.

    Raises DecodeError for invalid or trailing bytes. The error's offset is relative to the start of `data`.
    """

    def __call__(self, data: bytes | bytearray | memoryview, start: int = 0, /) -> M_co: ...


class Encoder(Protocol[M_contra]):
    """Encodes one version of a message. Raises EncodeError for a value that this version cannot represent."""

    def __call__(self, message: M_contra, /) -> bytes: ...


type PrefixDecoder = Callable[[bytes, int], tuple[Any, int]]

# By version, then by class: two look-ups of a plain key are faster than one of a tuple.
decoders: Final[dict[int, dict[type[Any], Callable[..., Any]]]] = {}
encoders: Final[dict[int, dict[type[Any], Callable[[Any], bytes]]]] = {}
prefix_decoders: Final[dict[int, dict[type[Any], PrefixDecoder]]] = {}


def decoder(cls: type[M], version: int) -> Decoder[M]:
    """Return the decoder for a message version, compiling it on first use. Raises UnsupportedVersionError."""
    found: Decoder[M] | None = decoders.get(version, {}).get(cls)
    if found is None:
        check_version(cls, version)
        found = compiler.build(compiler.decoder_source(cls, version), cls, "decode")
        decoders.setdefault(version, {})[cls] = found
    return found


def encoder(cls: type[M], version: int) -> Encoder[M]:
    """Return the encoder for a message version, compiling it on first use. Raises UnsupportedVersionError."""
    found: Encoder[M] | None = encoders.get(version, {}).get(cls)
    if found is None:
        check_version(cls, version)
        found = compiler.build(compiler.encoder_source(cls, version), cls, "encode")
        encoders.setdefault(version, {})[cls] = found
    return found


def decode_prefix(cls: type[M], data: bytes, version: int, start: int = 0) -> tuple[M, int]:
    """Decode the message at `start`, and return it with its end position. Trailing bytes are allowed."""
    decode = prefix_decoders.get(version, {}).get(cls) or _prefix_decoder(cls, version)
    try:
        message, p = decode(data, start)
        if p <= len(data):
            return message, p
    except READ_FAILURES:
        pass
    return decode_prefix_carefully(cls, data, version, start)


def _prefix_decoder(cls: type[M], version: int) -> PrefixDecoder:
    check_version(cls, version)
    found: PrefixDecoder = compiler.build(compiler.prefix_decoder_source(cls, version), cls, "decode_prefix")
    prefix_decoders.setdefault(version, {})[cls] = found
    return found
