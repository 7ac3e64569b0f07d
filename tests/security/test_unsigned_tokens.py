"""Tests the validation of unsigned OAUTHBEARER tokens, which pykraft's brokers accept but its controller does not."""

import jwt
import pytest

from pykraft.security.sasl import LoginError
from pykraft.security.unsigned_tokens import UnsignedTokenValidator
from tests.security.identity_provider import signed_token

NOW_S = 1_000
SKEW, SCOPE = {"unsecuredValidatorAllowableClockSkewMs": "5000"}, {"unsecuredValidatorRequiredScope": "read write"}


def validated(claims, options):
    claims = {name: each for name, each in ({"sub": "ann", "exp": NOW_S + 1} | claims).items() if each is not None}
    return UnsignedTokenValidator(options).validate(jwt.encode(claims, "", "none"), NOW_S)


@pytest.mark.parametrize(
    ("claims", "options", "principal"),
    [
        ({}, {}, "User:ann"),
        ({"iat": NOW_S - 0.5}, {}, "User:ann"),
        ({"iat": NOW_S + 4, "exp": NOW_S + 9}, SKEW, "User:ann"),
        ({"name": "bob"}, {"unsecuredValidatorPrincipalClaimName": "name"}, "User:bob"),
        ({"scope": ["write", "read", "more"]}, SCOPE, "User:ann"),
    ],
)
def test_the_principal_and_expiry_are_taken_from_the_claims_of_an_unsigned_token(claims, options, principal):
    identity = validated(claims, options)
    assert (identity.principal, identity.expires_ms) == (principal, claims.get("exp", NOW_S + 1) * 1000)


@pytest.mark.parametrize(
    ("claims", "options"),
    [
        *(({"sub": each}, {}) for each in (None, " ", 5)),
        *(({"exp": each}, {}) for each in (None, NOW_S, "soon", float("inf"), float("nan"))),
        ({"iat": NOW_S + 6, "exp": NOW_S + 9}, SKEW),
        ({"scope": "read"}, SCOPE),
    ],
)
def test_an_unsigned_token_with_invalid_claims_is_rejected(claims, options):
    with pytest.raises(LoginError):
        validated(claims, options)


def test_the_validator_for_unsigned_tokens_rejects_a_signed_token():
    token = signed_token({"alg": "HS256"}, {"sub": "ann", "exp": NOW_S + 1}, b"k" * 32)
    with pytest.raises(LoginError):
        UnsignedTokenValidator({}).validate(token, NOW_S)
