"""The base class of generated messages: a struct that decodes and encodes each of its versions."""

from typing import TYPE_CHECKING, Generic, Self, TypeVar  # noqa: TID251 - type checkers see other definitions than Python

from pykraft.protocol.codec import cache
from pykraft.protocol.codec.cache import Decoder, Encoder, decoders, encoders
from pykraft.protocol.structs import AnyStruct, FrozenStruct, Struct, TopStruct, UnknownTaggedFields

__all__ = ["AnyStruct", "Decoder", "Encoder", "FrozenStruct", "Message", "Struct", "UnknownTaggedFields"]


class Message(TopStruct):
    """A whole message: a request, a response, a header, a data message or a record."""

    @classmethod
    def decode(cls, data: bytes | bytearray | memoryview, version: int) -> Self:
        """Decode a message. Raises DecodeError for invalid or trailing bytes, or UnsupportedVersionError."""
        # The cache lookup is inlined, because an extra call costs as much as decoding a small message.
        try:
            message: Self = decoders[version][cls](data)
        except KeyError:
            return cache.decoder(cls, version)(data)
        return message

    @classmethod
    def decoder(cls, version: int) -> Decoder[Self]:
        """Return the decoder of one version, for repeated calls. Raises UnsupportedVersionError."""
        return cache.decoder(cls, version)

    @classmethod
    def decode_prefix(cls, data: bytes, version: int, start: int = 0) -> tuple[Self, int]:
        """Decode the message at `start`, and return it with its end position. Allows trailing bytes."""
        return cache.decode_prefix(cls, data, version, start)

    def encode(self, version: int) -> bytes:
        """Encode the message.

        Raises EncodeError for a value that the version cannot hold, or UnsupportedVersionError.
        """
        try:
            return encoders[version][type(self)](self)
        except KeyError:
            return cache.encoder(type(self), version)(self)

    @classmethod
    def encoder(cls, version: int) -> Encoder[Self]:
        """Return the encoder of one version, for repeated calls. Raises UnsupportedVersionError."""
        return cache.encoder(cls, version)


if TYPE_CHECKING:
    _RequestT_co = TypeVar("_RequestT_co", covariant=True)
    _ResponseT_co = TypeVar("_ResponseT_co", covariant=True)

    class RequestMessage(Message, Generic[_RequestT_co, _ResponseT_co]):
        """The base of request classes. Its parameters tell type checkers the request type and its response type."""

else:

    class RequestMessage:
        """The run-time stand-in for the generic base of requests: `RequestMessage[…]` evaluates to `Message`."""

        def __class_getitem__(cls, classes):
            return Message
