"""Detects whether a client re-authenticates on an existing connection."""

from pykraft.protocol.api import ApiKey


def watch_authentications(c):
    """Return a function that says whether any connection to the cluster's brokers has sent two SaslHandshakes."""
    peers = []

    def observe(exchange):
        if exchange.request.startswith(ApiKey.SASL_HANDSHAKE.to_bytes(2)):
            peers.append(exchange.peer)

    c._brokers.observe(observe)
    return lambda: len(set(seen := list(peers))) < len(seen)
