"""The inputs on which the parts of a listing run commands."""

from __future__ import annotations

from pathlib import Path
from typing import Final

DATA: Final = Path(__file__).resolve().parents[2] / "tests" / "data"
RECORDED_LOG: Final = DATA / "log" / "controller-3.9.1"
