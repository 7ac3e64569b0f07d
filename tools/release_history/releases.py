"""The table of pykraft's releases."""

from __future__ import annotations

from typing import Final, NamedTuple


class Release(NamedTuple):
    """A release of pykraft. The directories with its API listing and its sample files are named after `commit`."""

    version: str
    commit: str


RELEASES: Final = (
    Release("0.1.0", "f04b79b"),
    Release("0.1.0", "9c3c5b1"),
    Release("0.2.0", "7d269d4d"),
    Release("0.3.0", "241e3955"),
    Release("0.4.0", "a22be249"),
    Release("0.5.0", "41ff6d33"),
    Release("0.6.0", "237abe30"),
    Release("0.7.0", "46ecef48"),
    Release("0.8.0", "fb7e5ba6"),
    Release("0.9.0", "f14c3a7a"),
    Release("0.10.0", "5dd43ac5"),
    Release("0.11.0", "ee1b7011"),
    Release("0.12.0", "f0ee0824"),
    Release("0.13.0", "142d0435"),
    Release("0.14.0", "1e335320"),
)
"""All releases of pykraft, oldest first."""


def since(name: str) -> tuple[Release, ...]:
    """Return the first release with this version or commit, and all later ones. Raises ValueError."""
    for position, release in enumerate(RELEASES):
        if name in (release.version, release.commit):
            return RELEASES[position:]
    raise ValueError(f"{name} is neither the version nor the commit of a release")
