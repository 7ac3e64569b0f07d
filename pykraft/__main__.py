"""The entry point of the command `pykraft` and of `python -m pykraft`."""

import sys

from pykraft.common import imports
lazy from pykraft.cli import main as command


def main() -> int:
    """Run the command line in a process of pykraft's own, and return the exit code."""
    imports.defer_all()
    return command.main()


if __name__ == "__main__":
    sys.exit(main())
