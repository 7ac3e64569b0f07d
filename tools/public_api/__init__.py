"""Lists the public API of a pykraft checkout, and compares it with that of a release (docs/stability.md).

An API listing is divided into parts, with one file each. Each line has a name, a tab, and details such as a signature.
Only the differences from the previous release are stored: see `tools.public_api.released`. The modules that list the
parts import pykraft only inside functions, so that they can list any checkout.
"""

from __future__ import annotations

import argparse
import sys
from importlib import import_module
from pathlib import Path
from typing import Final, TypeAlias

Listing: TypeAlias = dict[str, str]

PARTS: Final = (
    "abbreviations",
    "chaos",
    "cluster",
    "commands",
    "endpoint",
    "handles",
    "launcher",
    "messages",
    "names",
    "outputs",
    "server",
    "words",
)
"""The parts of a public API listing. Each is a module of this package with a function `listing()`."""


def checkout_arguments(program: str, description: str | None, *, parts: bool) -> argparse.Namespace:
    """Parse the command line, create the output directory, and put the given checkout first on `sys.path`."""
    parser = argparse.ArgumentParser(program, description=description, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("checkout", type=Path, help="the root of a checkout of pykraft, of any release")
    parser.add_argument("directory", type=Path, help="the directory to write to")
    if parts:
        parser.add_argument("--part", action="append", choices=PARTS, help="write this part only; repeatable")
    options = parser.parse_args()
    if not (options.checkout / "pykraft" / "__init__.py").is_file():
        parser.error(f"{options.checkout} is not a checkout of pykraft")
    sys.path.insert(0, str(options.checkout.resolve()))
    options.directory.mkdir(parents=True, exist_ok=True)
    return options


def list_part(part: str) -> Listing:
    """List one part of the public API of the pykraft that this process imports."""
    listing: Listing = import_module(f"tools.public_api.{part}").listing()
    return listing


def write(path: Path, listing: Listing) -> None:
    """Write an API listing to a file, sorted by name."""
    path.write_text("".join(f"{name}\t{details}".rstrip() + "\n" for name, details in sorted(listing.items())))


def read(path: Path) -> Listing:
    """Read an API listing from a file."""
    return {name: details for name, _, details in (line.partition("\t") for line in path.read_text().splitlines())}
