"""Handles passwords in broker configs during dual write: creates the encoder, and preserves stored secrets."""

import logging
from contextlib import suppress

from msgspec.structs import replace

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.migration.passwords import EncryptingPasswordEncoder, password_encoder
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords, is_password_config
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import Op, SetData, ZooKeeperPort

log = logging.getLogger(__name__)


def controllers_passwords(config: ControllerConfig) -> PasswordEncoder:
    """Return the encoder for passwords in ZooKeeper's broker configs. Raises MissingExtraError.

    Logs a warning if pykraft does not support the `password.encoder.*` settings.
    """
    encoder = password_encoder(config.password_encoder_secret, config.properties.known)
    if encoder is not None and (consequence := encoder.form.consequence):
        log.warning("pykraft cannot obey password.encoder.*: %s", consequence)
    return encoder or PlainPasswords()


async def with_stored_secrets(port: ZooKeeperPort, passwords: PasswordEncoder | None, ops: list[Op]) -> list[Op]:
    """Return `ops`, adjusted so that they do not overwrite broker secrets that pykraft cannot safely re-encrypt.

    `EncryptingPasswordEncoder.reason_to_keep` decides which secrets keep their stored value. Raises ZooKeeperError.
    """
    if not isinstance(passwords, EncryptingPasswordEncoder):
        return ops
    return [
        await _with_stored(port, passwords, op)
        if isinstance(op, SetData) and op.path.startswith(paths.CONFIG_BROKERS)
        else op
        for op in ops
    ]


async def _with_stored(port: ZooKeeperPort, passwords: EncryptingPasswordEncoder, write: SetData) -> SetData:
    config = znodes.decode_config(write.path, write.data)
    secrets = [name for name in config if is_password_config(name)]
    stored: dict[str, str] = {}
    if secrets and (found := await get_data(port, write.path)) is not None:
        with suppress(znodes.ZnodeError):
            stored = znodes.decode_config(write.path, found.data)
    for name in secrets:
        if name in stored and (reason := passwords.reason_to_keep(stored[name], config[name])) is not None:
            log.warning("The secret %s in %s is left as it is: %s", name, write.path, reason)
            config[name] = stored[name]
    return replace(write, data=znodes.encode_config(config))
