"""Extracts the files of an earlier git commit into a directory."""

import subprocess
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).parents[2]


def unpack(commit: str, directory: Path, *paths: str) -> Path:
    """Write a commit's files, or those that match git's pathspecs, into a directory. Exits with 2 if git fails."""
    archive = subprocess.run(["git", "archive", commit, *paths], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        raise SystemExit(2)  # Git has said why.
    directory.mkdir(exist_ok=True)
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    return directory
