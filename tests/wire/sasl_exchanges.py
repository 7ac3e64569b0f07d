"""Every short sequence of requests on a new connection to a SASL listener, and a broker's responses to it."""

from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import error_name
from pykraft.security.login_contexts import PLAIN_MODULE, SCRAM_MODULE
from pykraft.transport import BlockingConnection

STEPS_MAX = 5
HANDSHAKES_MAX = 2
"""The most SaslHandshakes in a sequence. Kafka allows one re-authentication a second, so a third would be racy."""
CLOSED = "closed"
LISTENERS = ("LASTING", "EXPIRING")
SETTINGS = {
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
    "connection.failed.authentication.delay.ms": "0",
    "listener.name.expiring.plain.connections.max.reauth.ms": "600000",
    **{
        f"listener.name.{name.lower()}.{key}.sasl.jaas.config": line
        for name in LISTENERS
        for key, line in (
            ("plain", f"{PLAIN_MODULE} required user_ann=a user_bob=b;"),
            ("scram-sha-256", f"{SCRAM_MODULE} required;"),
        )
    },
}
STEPS = {
    "versions": (ApiKey.API_VERSIONS, 0, {}),
    "metadata": (ApiKey.METADATA, 12, {"topics": []}),
    "choose plain": (ApiKey.SASL_HANDSHAKE, 1, {"mechanism": "PLAIN"}),
    "choose scram": (ApiKey.SASL_HANDSHAKE, 1, {"mechanism": "SCRAM-SHA-256"}),
    "choose other": (ApiKey.SASL_HANDSHAKE, 1, {"mechanism": "GSSAPI"}),
    "ann": (ApiKey.SASL_AUTHENTICATE, 2, {"auth_bytes": b"\0ann\0a"}),
    "bob": (ApiKey.SASL_AUTHENTICATE, 1, {"auth_bytes": b"\0bob\0b"}),
    "wrong": (ApiKey.SASL_AUTHENTICATE, 2, {"auth_bytes": b"\0ann\0b"}),
}


def last_outcome(address, steps):
    """Send the requests `steps` on a new connection, and return a summary of the last response, or CLOSED.

    The summary has the error name, any SASL mechanisms, and `expires` if the session has a limited lifetime.
    """
    with BlockingConnection(*HostPort.parse(address), "case", 60) as connection:
        try:
            for key, version, fields in map(STEPS.get, steps):
                response = connection.ask(message(key, **fields), version, response_class(key))
        except ConnectionError:
            return CLOSED
    mechanisms, session_ms = getattr(response, "mechanisms", ()), getattr(response, "session_lifetime_ms", 0)
    return " ".join(
        [error_name(getattr(response, "error_code", 0)), *sorted(mechanisms), *["expires"] * (session_ms > 0)]
    )


def explore(address, steps=()):
    """Try each short request sequence that extends `steps`, and yield it with the outcome of its last request.

    A sequence is not extended once the broker has closed the connection.
    """
    for step in STEPS:
        longer = (*steps, step)
        if sum(each.startswith("choose") for each in longer) <= HANDSHAKES_MAX:
            yield longer, (outcome := last_outcome(address, longer))
            if outcome != CLOSED and len(longer) < STEPS_MAX:
                yield from explore(address, longer)
