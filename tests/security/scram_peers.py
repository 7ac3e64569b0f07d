"""A SCRAM server with one user, and an RFC 5802 client whose messages a test can modify."""

import hashlib
import hmac
from base64 import b64decode, b64encode

from pykraft.security.scram import HASHES, ScramServer

ITERATIONS = 4096


def _keys(mechanism, password, salt):
    name = HASHES[mechanism]
    salted = hashlib.pbkdf2_hmac(name, password.encode(), salt, ITERATIONS)
    client = hmac.digest(salted, b"Client Key", name)
    return client, hashlib.new(name, client).digest(), hmac.digest(salted, b"Server Key", name)


def server_of(mechanism, user, password, salt):
    class OneUser:
        def of_user(self, _, name):
            return (salt, *_keys(mechanism, password, salt)[1:], ITERATIONS) if name == user else None

        def of_token(self, _):
            return None

    return ScramServer(mechanism, OneUser())


def exchange(send, mechanism, password, header="n,,", bare="n=ann,r=abc", final="c=biws,r={}", proof_bytes=64):
    """Run the client side of a SCRAM exchange, and return whether the server's final signature is valid.

    `send` delivers a message to the server and returns the response.
    """
    challenge = send(header + bare)
    fields = dict(each.split("=", 1) for each in challenge.split(","))
    client, stored, server = _keys(mechanism, password, b64decode(fields["s"]))
    unproven = final.format(fields["r"])
    signed = f"{bare},{challenge},{unproven}".encode()
    proof = bytes(a ^ b for a, b in zip(client, hmac.digest(stored, signed, HASHES[mechanism]), strict=True))
    response = send(f"{unproven},p={b64encode(proof[:proof_bytes]).decode()}")
    return response == f"v={b64encode(hmac.digest(server, signed, HASHES[mechanism])).decode()}"


VARIATIONS = [
    ({}, True),
    ({"header": "n,a=ann,"}, True),
    ({"final": "c=biws,r=abc{}"}, True),
    ({"final": "c=eSws,r={}"}, True),
    ({"bare": "n=ann,r=abc,other=x"}, True),
    ({"bare": "n=ann,r=abc,tokenauth=false"}, True),
    ({"header": "n,a=bob,"}, False),
    ({"header": "y,,"}, False),
    ({"bare": "n=bob,r=abc"}, False),
    ({"bare": "n=ann,r="}, False),
    ({"bare": "n=ann,r=abc,tokenauth=TRUE"}, False),
    ({"final": "c=biws,r={}x"}, False),
    ({"final": "c=biws,r=abc"}, False),
    ({"proof_bytes": 5}, False),
    ({"proof_bytes": 0}, False),
]
"""Variants of the user ann's SCRAM messages, as (keyword arguments for `exchange`, whether Kafka accepts them)."""
