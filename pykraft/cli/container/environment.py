"""Reads a controller's configuration from environment variables, as Apache's or Bitnami's Kafka image does."""

import logging
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Final

from pykraft.cli.container import apache, bitnami
from pykraft.cli.container.variables import CLUSTER_ID, ImageSettings, Variables, is_setting
from pykraft.common.path_checks import exists
from pykraft.common.user_files import user_path
from pykraft.common.wording import some
from pykraft.config.properties import Properties

log = logging.getLogger(__name__)

ROOT: Final = "PYKRAFT_CONTAINER_ROOT"
"""The name of the environment variable with the container's root directory. pykraft's image sets it to `/`.

A mounted server.properties and the image's data directories are used only if it is set.
"""
NAMES_SHOWN_MAX: Final = 20


def container_root(environment: Mapping[str, str]) -> Path | None:
    """Return the container's root directory from PYKRAFT_CONTAINER_ROOT, or None if that is unset or empty."""
    return user_path(environment[ROOT]) if environment.get(ROOT) else None


def read_environment(environment: Mapping[str, str], file: Mapping[str, str] | None = None) -> ImageSettings:
    """Return the settings from a properties file, with the environment variables applied on top.

    `file` is used instead of a mounted server.properties. Logs a warning about variables that have no effect. Raises
    ConfigError, UserFileError.
    """
    variables, root = Variables(environment), container_root(environment)
    looks_for_file = root is not None and file is None
    has_bitnami_file = looks_for_file and root is not None and exists(root / bitnami.MOUNTED / "server.properties")
    root = root or Path("/")
    if _is_for_bitnami(variables.values, has_file=has_bitnami_file):
        mounted = bitnami.prepare(variables, root)
        found = _mounted(mounted / "server.properties") if looks_for_file else None
        settings = bitnami.read(variables, dict(file or found or {}), root, mounted, is_mounted=found is not None)
        image = "bitnami/kafka"
    else:
        found = _mounted(root / apache.MOUNTED_FILE) if looks_for_file else None
        settings = apache.read(variables, dict(file or found or {}), root)
        image = "apache/kafka"
    settings.properties |= variables.system_properties()
    if variables.unused:
        log.warning(
            "Read by the rules of %s, these variables have no effect: %s",
            image,
            some(sorted(variables.unused), NAMES_SHOWN_MAX),
        )
    return settings


def warn_of_unread(environment: Mapping[str, str], written: Mapping[str, str], cluster_id: str | None) -> None:
    """Log one warning about the variables that would configure the controller if --env were given.

    Variables that a placeholder in the `written` settings refers to are left out.
    """
    values = Variables(environment).values
    ids = (CLUSTER_ID, *bitnami.CLUSTER_IDS)
    unread = [
        name
        for name, value in values.items()
        if value
        and (value != cluster_id if name in ids else name.startswith(bitnami.CFG) or is_setting(apache.key_of(name)))
        and not any(f":{name}}}" in text for text in written.values())
    ]
    if unread:
        log.warning(
            "These variables configure the controller only with --env: %s", some(sorted(unread), NAMES_SHOWN_MAX)
        )


def _is_for_bitnami(names: Collection[str], *, has_file: bool) -> bool:
    """Return whether the variables are meant for Bitnami's image instead of Apache's.

    Compose files often mix both styles, so the variables that set the process role decide.
    """
    if has_file or "KAFKA_CFG_PROCESS_ROLES" in names or "KAFKA_CFG_CONTROLLER_LISTENER_NAMES" in names:
        return True
    marks = (bitnami.CFG, *bitnami.CLUSTER_IDS, "KAFKA_MOUNTED_CONF_DIR")
    return "KAFKA_PROCESS_ROLES" not in names and any(name.startswith(marks) for name in names)


def _mounted(path: Path) -> Properties | None:
    if not exists(path):
        return None
    log.info("Reading the mounted configuration %s.", path)
    return Properties.read(path)
