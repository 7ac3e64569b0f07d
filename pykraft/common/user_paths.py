"""Resolves the paths that users give in environment variables."""

from __future__ import annotations

import os
from pathlib import Path


def user_path(text: str) -> Path:
    """Expand `~` and make the path absolute, so that it also holds for a process in another working directory."""
    return Path(os.path.expanduser(text)).absolute()
