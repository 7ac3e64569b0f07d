"""A copy of the checkout, in which a test follows a page of docs/ step by step."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

ROOT: Final = Path(__file__).parents[2]
COPIED: Final = ("codegen", "docs", "pykraft", "schemas", "tests", "tools", "pyproject.toml")
_BLOCK: Final = re.compile(r"(?:^`([\w./-]+)`\n\n)?^```(\w+)\n(.*?)^```$", re.DOTALL | re.MULTILINE)


class Block(NamedTuple):
    """A fenced code block in Markdown. `file` is the path mentioned in the line before the block, if any."""

    file: str | None
    language: str
    text: str


def blocks(page: str) -> list[Block]:
    """The blocks of `docs/PAGE`, in order."""
    text = (ROOT / "docs" / page).read_text("utf-8")
    return [Block(file or None, language, code) for file, language, code in _BLOCK.findall(text)]


def migration_commands() -> list[list[str]]:
    """The arguments of each `pykraft` command in the page about the automated migration, in order."""
    lines = [line for block in blocks("migration.md") for line in block.text.splitlines()]
    return [shlex.split(line)[1:] for line in lines if line.startswith("pykraft ")]


class Checkout:
    """A copy of the repository in a temporary directory."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        ignored = shutil.ignore_patterns("__pycache__", ".*", "data")
        for name in COPIED:
            if (ROOT / name).is_dir():
                shutil.copytree(ROOT / name, folder / name, ignore=ignored)
            else:
                shutil.copy(ROOT / name, folder / name)

    def write(self, file: str, text: str) -> None:
        """Create a file in the copy. The file must not exist yet."""
        path = self.folder / file
        assert not path.exists(), f"{file} is there already"
        path.write_text(text, "utf-8")

    def append(self, file: str, text: str) -> None:
        """Append a function's source to an existing module."""
        path = self.folder / file
        path.write_text(f"{path.read_text('utf-8')}\n\n{text}", "utf-8")

    def change(self, file: str, diff: str) -> None:
        """Apply a `diff` block to a file. Empty lines separate its hunks, and each hunk must match exactly once."""
        path = self.folder / file
        text = path.read_text("utf-8")
        for piece in diff.rstrip("\n").split("\n\n"):
            lines = f"{piece}\n".splitlines(keepends=True)
            before = "".join(line[1:] for line in lines if line[0] in " -")
            assert text.count(before) == 1, f"{file} has {text.count(before)} times: {before}"
            text = text.replace(before, "".join(line[1:] for line in lines if line[0] in " +"))
        path.write_text(text, "utf-8")

    def add_to_release(self, release: str, part: str, line: str) -> None:
        """Put a line into the `apis` or `records` of a release in schemas/releases.json."""
        path = self.folder / "schemas" / "releases.json"
        releases = json.loads(path.read_text("utf-8"))
        releases[release][part].update(json.loads(f"{{{line}}}"))
        path.write_text(json.dumps(releases), "utf-8")

    def run(self, command: str) -> str:
        """Run a page's command in the copy with this interpreter, assert that it succeeds, and return its stdout."""
        # The script would first build a .venv in the copy.
        program, *arguments = shlex.split(command.replace("tools/generate", "python -m tools.generators"))
        assert program == "python"
        environment = {**os.environ, "PYTHONPATH": str(self.folder), "PYTHONDONTWRITEBYTECODE": "1"}
        environment.pop("PYKRAFT_PROFILE", None)  # A reader of the page has none, and so runs fewer releases.
        done = subprocess.run(
            [sys.executable, *arguments], cwd=self.folder, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout
