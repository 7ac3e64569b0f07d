"""Compares a generator's output with the files in the checkout, and updates the files that differ."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple


class Output(NamedTuple):
    """The files that a generator produces, as texts by path. Any other file that matches `owned` is obsolete."""

    texts: Mapping[Path, str]
    owned: Sequence[Path] = ()

    def differences(self) -> dict[Path, str]:
        """Return each file that is `missing`, `stale` or `no longer generated`."""
        present = {path for pattern in self.owned for path in pattern.parent.glob(pattern.name)}
        found = dict.fromkeys(present - self.texts.keys(), "no longer generated")
        for path, text in self.texts.items():
            if not path.exists():
                found[path] = "missing"
            elif path.read_text("utf-8") != text:
                found[path] = "stale"
        return dict(sorted(found.items()))

    def write(self) -> None:
        """Write the missing and outdated files, and delete the files that are no longer generated."""
        for path in self.differences():
            if path in self.texts:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_text(self.texts[path], "utf-8")
            else:
                path.unlink()
