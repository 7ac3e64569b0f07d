"""Encrypts and decrypts the config secrets in ZooKeeper, according to the brokers' `password.encoder.*` settings.

Each secret is stored with its encryption parameters, which a broker uses to decrypt the secret. The exception is the
choice between GCM and other ciphers, which comes from the broker's own cipher setting. So a broker configured for GCM
cannot read a CBC secret, and vice versa.
Source: server-common org.apache.kafka.security.EncryptingPasswordEncoder (Kafka 3.9).
"""

import base64
import hashlib
from collections.abc import Mapping
from contextlib import suppress
from random import Random, SystemRandom
from typing import Final, NamedTuple

lazy from cryptography.exceptions import InvalidTag
lazy from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
lazy from cryptography.hazmat.primitives.ciphers.aead import AESGCM
lazy from cryptography.hazmat.primitives.padding import PKCS7

from pykraft.common.java.encodings import decode_base64
from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import length, split, trim
from pykraft.core.migration.zk_contents import SecretFormError, UnsupportedSecretError
from pykraft.errors import require_extra

CIPHER_SETTING: Final = "password.encoder.cipher.algorithm"
KEY_FACTORY_SETTING: Final = "password.encoder.keyfactory.algorithm"
KEY_LENGTH_SETTING: Final = "password.encoder.key.length"
ITERATIONS_SETTING: Final = "password.encoder.iterations"

CBC_ALGORITHM: Final = "AES/CBC/PKCS5Padding"
GCM_ALGORITHM: Final = "AES/GCM/NoPadding"
SALT_BYTES: Final = 256
BLOCK_BYTES: Final = 16
GCM_VECTOR_BYTES: Final = 12
GCM_TAG_BITS: Final = 128

_AES_KEY_BYTES: Final = (16, 24, 32)
_HASHES: Final = {f"PBKDF2WITHHMACSHA{bits}": f"sha{bits}" for bits in (1, 224, 256, 384, 512)}
"""Maps PBKDF2 key factory algorithms to hash names. The keys are upper case, since Java ignores their case."""


class SecretForm(NamedTuple):
    """The `password.encoder.*` parameters for encrypting config secrets. The defaults are Kafka's."""

    cipher: str = CBC_ALGORITHM
    key_factory: str = "PBKDF2WithHmacSHA512"
    key_length_bits: int = 128
    iterations: int = 4096

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> SecretForm:
        """Read the encryption parameters from a node's settings.

        An invalid number falls back to the default; other checks report it.
        """
        usual = cls()

        def number(key: str, default: int) -> int:
            with suppress(KeyError, ValueError):
                if (given := parse_integer(trim(settings[key]), 32)) > 0:
                    return given
            return default

        return cls(
            trim(settings.get(CIPHER_SETTING, "")) or usual.cipher,
            trim(settings.get(KEY_FACTORY_SETTING, "")) or usual.key_factory,
            number(KEY_LENGTH_SETTING, usual.key_length_bits),
            number(ITERATIONS_SETTING, usual.iterations),
        )

    @property
    def is_gcm(self) -> bool:
        return self.cipher.startswith("AES/GCM/")

    @property
    def unsupported(self) -> str | None:
        """A message that names the encryption parameter that pykraft does not support, or None."""
        if self.cipher.upper() != (GCM_ALGORITHM if self.is_gcm else CBC_ALGORITHM).upper():
            return f"cipher {self.cipher} is not supported, only {CBC_ALGORITHM} and {GCM_ALGORITHM}"
        if self.key_factory.upper() not in _HASHES:
            return f"key factory {self.key_factory} is not supported, only PBKDF2 with SHA-1 or SHA-2"
        if self.key_length_bits // 8 not in _AES_KEY_BYTES:
            return f"key length {self.key_length_bits} is not supported, only 128, 192 and 256"
        return None

    @property
    def written(self) -> SecretForm:
        """The encryption parameters that pykraft actually writes with.

        This is `self` if it is supported, or else the defaults for GCM or CBC, which the same brokers can decrypt.
        """
        return self if self.unsupported is None else SecretForm(GCM_ALGORITHM if self.is_gcm else CBC_ALGORITHM)

    @property
    def consequence(self) -> str:
        """A message on how unsupported encryption parameters affect a migration, or "" if they are supported."""
        if self.unsupported is None:
            return ""
        return (
            f"{self.unsupported}. A secret in this form stops the copy, or is left as it is if the copy is done. A new"
            f" secret is encrypted with {self.written.cipher} and Kafka's other defaults, which brokers can read too"
        )


_DEFAULT_FORM: Final = SecretForm()


def password_encoder(secret: str, settings: Mapping[str, str] | None = None) -> EncryptingPasswordEncoder | None:
    """The encoder for a `password.encoder.secret` and a node's `settings`; None when secrets are not encrypted.

    Raises MissingExtraError when the package that does the encryption is not installed.
    """
    if not secret:
        return None
    require_extra("cryptography", "secrets", "password.encoder.secret")
    return EncryptingPasswordEncoder(secret, SystemRandom(), SecretForm.of(settings or {}))


class EncryptingPasswordEncoder:
    """Encrypts and decrypts config passwords as brokers with the parameters `form` do. `rng` makes salts and IVs."""

    def __init__(self, secret: str, rng: Random, form: SecretForm = _DEFAULT_FORM) -> None:
        self._secret = secret.encode()
        self._rng = rng
        self.form = form

    def encode(self, password: str) -> str:
        form = self.form.written
        salt = self._rng.randbytes(SALT_BYTES)
        vector = self._rng.randbytes(GCM_VECTOR_BYTES if form.is_gcm else BLOCK_BYTES)
        encrypt = _encrypt_gcm if form.is_gcm else _encrypt_cbc
        parts = {
            "keyFactoryAlgorithm": form.key_factory,
            "cipherAlgorithm": form.cipher,
            "keyLength": str(form.key_length_bits),
            "salt": _base64(salt),
            "iterations": str(form.iterations),
            "encryptedPassword": _base64(encrypt(self._key(form, salt), vector, password.encode())),
            "passwordLength": str(length(password)),
            "initializationVector": _base64(vector),
        }
        if form.is_gcm:
            parts["authenticationTagLength"] = str(GCM_TAG_BITS)
        return ",".join(f"{name}:{value}" for name, value in parts.items())

    def decode(self, encoded: str) -> str:
        """Decrypt as a broker does. Raises ValueError, for example for a wrong secret, or SecretFormError."""
        try:
            parts = _parts(encoded)
            form = _stored_form(parts)
            if (error := self._form_error(form)) is not None:
                raise error
            if form.is_gcm and parse_integer(parts["authenticationTagLength"], 32) != GCM_TAG_BITS:
                raise ValueError(f"its authentication tag does not have {GCM_TAG_BITS} bits")
            salt, vector, encrypted = (
                decode_base64(parts[name]) for name in ("salt", "initializationVector", "encryptedPassword")
            )
            decrypt = _decrypt_gcm if form.is_gcm else _decrypt_cbc
            password = decrypt(self._key(form, salt), vector, encrypted).decode()
            if length(password) != parse_integer(parts["passwordLength"], 32):
                raise ValueError("sanity check of length failed")
        except KeyError as error:
            raise ValueError(f"it has no {error.args[0]}") from None
        return password

    def reason_to_keep(self, stored: str, encoded: str) -> str | None:
        """Return why the encrypted secret `stored` must not be overwritten with `encoded`, or None if it may be.

        If this encoder uses GCM, a supported CBC secret may be replaced, because a controller may have written CBC
        regardless of its config. If this encoder uses CBC, a GCM secret is kept, because its broker must be configured
        for GCM.
        """
        with suppress(KeyError, ValueError):
            form = _stored_form(_parts(stored))
            error = self._form_error(form)
            if error is not None and (form.is_gcm or form.unsupported):
                return f"{error}: {error.remedy}"
            if self.form.unsupported and self.decode(stored) == self.decode(encoded):
                return f"its value is unchanged, and {self.form.unsupported}"
        return None

    def _form_error(self, stored: SecretForm) -> SecretFormError | None:
        if stored.unsupported is not None:
            return UnsupportedSecretError(
                stored.unsupported,
                "use Apache Kafka's controllers, or replace the secret by a placeholder of a config provider in the"
                " broker's file",
            )
        if stored.is_gcm != self.form.is_gcm:
            return SecretFormError(
                f"it is encrypted with {stored.cipher}, and {CIPHER_SETTING} is {self.form.cipher}",
                "give the controllers the brokers' password.encoder.* settings. If they have them, delete the secret"
                " and set it again",
            )
        return None

    def _key(self, form: SecretForm, salt: bytes) -> bytes:
        name = _HASHES[form.key_factory.upper()]
        return hashlib.pbkdf2_hmac(name, self._secret, salt, form.iterations, form.key_length_bits // 8)


def _parts(encoded: str) -> dict[str, str]:
    """Split an encrypted secret into its comma-separated `name:value` pairs. Source: Csv.parseCsvMap."""
    pairs = (part.rpartition(":") for part in split(encoded))
    return {trim(name): trim(value) for name, _, value in pairs}


def _stored_form(parts: Mapping[str, str]) -> SecretForm:
    """Read the encryption parameters that are stored with a secret. Raises KeyError or ValueError."""
    return SecretForm(
        parts["cipherAlgorithm"],
        parts.get("keyFactoryAlgorithm", _DEFAULT_FORM.key_factory),
        parse_integer(parts["keyLength"], 32),
        parse_integer(parts["iterations"], 32),
    )


def _encrypt_cbc(key: bytes, vector: bytes, clear: bytes) -> bytes:
    padder = PKCS7(BLOCK_BYTES * 8).padder()
    encryptor = Cipher(algorithms.AES(key), modes.CBC(vector)).encryptor()
    return encryptor.update(padder.update(clear) + padder.finalize()) + encryptor.finalize()


def _decrypt_cbc(key: bytes, vector: bytes, encrypted: bytes) -> bytes:
    decryptor = Cipher(algorithms.AES(key), modes.CBC(vector)).decryptor()
    unpadder = PKCS7(BLOCK_BYTES * 8).unpadder()
    return unpadder.update(decryptor.update(encrypted) + decryptor.finalize()) + unpadder.finalize()


def _encrypt_gcm(key: bytes, vector: bytes, clear: bytes) -> bytes:
    return AESGCM(key).encrypt(vector, clear, None)


def _decrypt_gcm(key: bytes, vector: bytes, encrypted: bytes) -> bytes:
    try:
        return AESGCM(key).decrypt(vector, encrypted, None)
    except InvalidTag:
        raise ValueError("its authentication tag does not match") from None


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
