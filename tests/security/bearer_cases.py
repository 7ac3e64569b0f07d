"""OAUTHBEARER test cases: keys, tokens and settings, each with Kafka's principal, or None if Kafka rejects it."""

import json
import time
from base64 import urlsafe_b64encode
from functools import cache

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.mechanisms import ListenerMechanisms
from pykraft.security.sasl import LoginError
from pykraft.security.settings import SecuritySettings
from pykraft.security.support import HANDLER, OAUTH_VALIDATORS

LISTENER = "listener.name.controller."
OWN = f"{LISTENER}oauthbearer."
AUDIENCE, ISSUER = "sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer"
URL = "sasl.oauthbearer.jwks.endpoint.url"
FAMILIES = {"rsa": "RS256", "short": "RS256", "ec": "ES256", "ec2": "ES256", "ec384": "ES384", "ed": "EdDSA"}
FAMILIES |= {"small x": "ES256"}


@cache
def private_key(name):
    if name in ("rsa", "short"):
        return rsa.generate_private_key(65537, 2048 if name == "rsa" else 1024)
    if name == "ed":
        return ed25519.Ed25519PrivateKey.generate()
    if name == "small x":
        return ec.derive_private_key(379, ec.SECP256R1())  # The first byte of its x is zero.
    if name == "secret":
        return bytes(range(32))
    return ec.generate_private_key(ec.SECP384R1() if name == "ec384" else ec.SECP256R1())


def public_key(name, **members):
    key, algorithm = private_key(name), jwt.get_algorithm_by_name(FAMILIES.get(name, "HS256"))
    found = json.loads(algorithm.to_jwk(key if name == "secret" else key.public_key()))
    found.pop("key_ops", None)
    return found | {"kid": name} | members


def token(key="ec", header=None, payload=None, **claims):
    """Return a signed JWT, bypassing PyJWT's checks. None removes a field; exp, iat and nbf are relative to now."""
    header = {"alg": FAMILIES.get(key, "HS256"), "kid": key} | (header or {})
    claims = {"sub": "ann", "iat": -1000, "exp": 600} | claims
    claims |= {
        k: v + int(time.time()) for k, v in claims.items() if k in ("exp", "iat", "nbf") and type(v) in (int, float)
    }
    texts = [json.dumps({k: v for k, v in each.items() if v is not None}) for each in (header, claims)]
    signed = b".".join(_encoded(text.encode()) for text in (texts[0], (payload or str)(texts[1])))
    signature = (
        b"x" if header["alg"] == "none" else jwt.get_algorithm_by_name(header["alg"]).sign(signed, private_key(key))
    )
    return (signed + b"." + _encoded(signature)).decode()


def _encoded(data):
    return urlsafe_b64encode(data).rstrip(b"=")


def message(text, header="n,,"):
    return f"{header}\x01auth=Bearer {text}\x01\x01"


def cases():
    """Yield each test case as (name, listener settings, public keys, client message, expected principal or None)."""
    one = [public_key("ec")]
    for prefix in ("", LISTENER, OWN):
        settings = {prefix + AUDIENCE: "kafka, other", prefix + ISSUER: "me"}
        for claims, principal in (
            ({"aud": "kafka", "iss": "me"}, "ann"),
            ({"aud": ["wiki", "other"], "iss": "me"}, "ann"),
            ({"aud": "wiki", "iss": "me"}, None),
            ({"iss": "me"}, None),
            ({"aud": "kafka", "iss": "m"}, None),
            ({"aud": "kafka"}, None),
            ({"aud": ["kafka", 1], "iss": "me"}, None),
        ):
            yield f"{prefix} {claims}", settings, one, message(token(**claims)), principal
    for settings, claims, principal in (
        ({AUDIENCE: "a", LISTENER + AUDIENCE: "b", OWN + AUDIENCE: "c"}, {"aud": "b"}, None),
        ({AUDIENCE: "a", LISTENER + AUDIENCE: "b"}, {"aud": "b"}, "ann"),
        ({f"oauthbearer.{AUDIENCE}": "a", f"listener.name.other.{AUDIENCE}": "a"}, {"aud": "a"}, None),
        ({f"{OWN}sasl.oauthbearer.sub.claim.name": "name"}, {"name": "bob", "sub": None}, "bob"),
        ({f"{OWN}sasl.oauthbearer.scope.claim.name": "scp"}, {"scp": ["a", "a"]}, None),
        ({f"{OWN}sasl.oauthbearer.clock.skew.seconds": "900"}, {"nbf": 500}, "ann"),
    ):
        yield f"{settings} {claims}", settings, one, message(token(**claims)), principal
    accepted = ({}, {"iss": "any"}, {"sub": " ann "}, {"iat": 500}, {"exp": 600.5}, {"nbf": 10}, {"scope": "a b"})
    rejected = (
        {"aud": "wiki"},
        {"aud": []},
        {"sub": None},
        {"sub": " "},
        {"sub": 7},
        {"exp": None},
        {"exp": "9999999999"},
        {"exp": -100},
        {"exp": True},
        {"exp": 1e30},
        {"iat": None},
        {"iat": 700},
        {"nbf": 300},
        {"iss": 1},
        {"jti": 1},
        {"scope": ""},
        {"scope": ["a", " a"]},
        {"scope": [1]},
    )
    for claims in (*accepted, *rejected):
        yield str(claims), {}, one, message(token(**claims)), "ann" if claims in accepted else None
    many = [public_key(name) for name in ("ec384", "rsa", "ec", "ec2", "ed", "secret", "short")]
    small_x = _encoded(private_key("small x").public_key().public_numbers().x.to_bytes(31)).decode()
    for name, keys, text, principal in (
        ("coordinate without its leading zero", [public_key("small x", x=small_x)], token("small x"), "ann"),
        *((name, many, token(name), "ann") for name in ("rsa", "ec2", "ec384", "ed", "secret")),
        ("short RSA key", many, token("short"), None),
        ("short secret", many, token("secret", {"alg": "HS512"}), None),
        ("PS256", many, token("rsa", {"alg": "PS256"}), "ann"),
        ("PS256, only key says RS256", [public_key("rsa", alg="RS256")], token("rsa", {"alg": "PS256"}), "ann"),
        ("no kid, one key", one, token(header={"kid": None}), "ann"),
        ("no kid, first key of the curve", many, token(header={"kid": None}), "ann"),
        ("no kid, second key", many, token("ec2", {"kid": None}), None),
        ("key without kid", [public_key("ec", kid=None)], token(), None),
        ("another key's kid", many, token("ec2", {"kid": "ec"}), None),
        ("HMAC with the kid of a public key", many, token("secret", {"kid": "rsa"}), None),
        ("unsigned", many, token(header={"alg": "none"}), None),
        ("critical header", one, token(header={"crit": ["x"], "x": 1}), None),
        ("key for encryption", [public_key("ec", use="enc"), many[0]], token(), None),
        ("key for wrapping", [public_key("ec", key_ops=["wrapKey"]), many[0]], token(), None),
        ("other thumbprint", [public_key("ec", x5t="a")], token(header={"x5t": "b"}), None),
        ("unknown keys", [{"kty": "other"}, {"kty": "RSA"}, *one], token(), "ann"),
        ("repeated claim", one, token(payload=lambda text: text[:-1] + ', "sub": "bob"}'), None),
        ("claims in a list", one, token(payload=lambda text: f"[{text}]"), None),
        ("no token", one, "a.b.c", None),
    ):
        yield name, {}, keys, message(text), principal
    yield "own authorization id", {}, one, message(token(), "n,a=ann,"), "ann"
    yield "other authorization id", {}, one, message(token(), "n,a=bob,"), None


def listener_settings(folder, settings, keys):
    """Write `keys` to a JWKS file, and return the settings of an OAUTHBEARER listener that uses it, plus `settings`."""
    path = folder / f"keys-{len(list(folder.iterdir()))}.json"
    path.write_text(json.dumps({"keys": keys}))
    own = {"sasl.enabled.mechanisms": "OAUTHBEARER", OWN + HANDLER: OAUTH_VALIDATORS[0], OWN + URL: path.as_uri()}
    return own | settings


def principal_of(settings, text):
    """Return the name that pykraft derives from a client's message; None if pykraft rejects the message."""
    mechanisms = ListenerMechanisms(SecuritySettings(KafkaConfig.of(settings), "CONTROLLER"), None)
    server = mechanisms.enabled["OAUTHBEARER"].new_server()
    try:
        server.answer(text.encode())
    except LoginError:
        return None
    return server.identity.principal.removeprefix("User:")
