"""Compiles pykraft and its libraries, as pip does for a user.

`tools/setup` installs without bytecode, which is faster. Under PYTHONDONTWRITEBYTECODE every process would then compile
the libraries again, which distorts each measurement of a start.
"""

import compileall
import re
from contextlib import suppress
from importlib.metadata import Distribution, PackageNotFoundError, distribution
from pathlib import Path

import pykraft


def compile_all(package: Path = Path(pykraft.__file__).parent) -> None:
    """Compile a copy of the package, pytest, and the installed libraries that they need. Skips what is up to date."""
    compileall.compile_dir(package, quiet=2, workers=0)
    for library in _libraries():
        for file in library.files or ():
            if file.suffix == ".py" and "tests" not in file.parts:
                compileall.compile_file(Path(file.locate()), quiet=2)


def _libraries() -> list[Distribution]:
    names, found = ["pykraft", "pytest"], []
    for name in names:
        with suppress(PackageNotFoundError):
            found.append(library := distribution(name))
            needed = [each for each in library.requires or () if name == "pykraft" or "extra" not in each]
            names += {re.split(r"[^\w.-]", each)[0] for each in needed}.difference(names)
    return found


if __name__ == "__main__":
    compile_all()
