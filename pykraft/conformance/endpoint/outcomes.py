"""The outcomes of a request other than a valid response, such as a timeout or a closed connection."""

from dataclasses import dataclass, field
from enum import Enum
from typing import Final, TypeGuard

from pykraft.conformance.endpoint.messages import ApiMessage


class Kind(Enum):
    """The kinds of outcome of a request. `WORDS` has the printed texts.

    Do not change the values: they are hashed into the case ids that users keep in known-failures files.
    """

    RESPONSE = "a response"
    CLOSED = "a closed connection"
    SILENT = "an open connection"
    NO_RESPONSE = "no response"
    UNDECODABLE = "a response that cannot be decoded"
    WAITS = "a wait for the other members"


WORDS: Final = {
    Kind.RESPONSE: "a response",
    Kind.CLOSED: "a closed connection",
    Kind.SILENT: "an open connection",
    Kind.NO_RESPONSE: "no response",
    Kind.UNDECODABLE: "a response that cannot be decoded",
    Kind.WAITS: "a wait for the other members",
}


@dataclass(frozen=True, slots=True)
class Unanswered:
    """The outcome of a request without a valid response."""

    kind: Kind
    detail: str = field(default="", compare=False)

    def __str__(self) -> str:
        return f"{WORDS[self.kind]}: {self.detail}" if self.detail else WORDS[self.kind]


CLOSED: Final = Unanswered(Kind.CLOSED)
SILENT: Final = Unanswered(Kind.SILENT)
"""The outcome of an accepted Produce with acks=0: no response, and the connection stays open."""
NO_RESPONSE: Final = Unanswered(Kind.NO_RESPONSE)
WAITS: Final = Unanswered(Kind.WAITS)
"""The outcome of a JoinGroup that blocks until other members join."""


type Outcome = ApiMessage | Unanswered


def is_response(outcome: object) -> TypeGuard[ApiMessage]:
    """Return whether an outcome is a decoded response."""
    return isinstance(outcome, ApiMessage)


def response_of(outcome: Outcome | None) -> ApiMessage:
    """Assert that an outcome is a decoded response, and return it. Use this for requests to pykraft's own cluster."""
    assert is_response(outcome), outcome
    return outcome


def kind_of(outcome: object) -> Kind:
    """Return the reason why a request got no valid response, or Kind.RESPONSE if it got one."""
    return outcome.kind if isinstance(outcome, Unanswered) else Kind.RESPONSE
