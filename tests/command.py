"""How tests start the `pykraft` command as a process."""

import sys

PYKRAFT = (sys.executable, "-m", "pykraft")
