"""Write the listing of a checkout's public surface.

example: python -m tools.surface . tests/compatibility/released/0.2.0
"""

from __future__ import annotations

import argparse
import sys
from pathlib import Path

from tools.surface import PARTS, list_part, write


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="python -m tools.surface", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("checkout", type=Path, help="the root of a checkout of pykraft, of any release")
    parser.add_argument("directory", type=Path, help="the directory for the listing")
    parser.add_argument("--part", action="append", choices=PARTS, help="write this part only; repeatable")
    options = parser.parse_args()
    if not (options.checkout / "pykraft" / "__init__.py").is_file():
        parser.error(f"{options.checkout} is not a checkout of pykraft")
    sys.path.insert(0, str(options.checkout.resolve()))
    options.directory.mkdir(parents=True, exist_ok=True)
    for part in options.part or PARTS:
        listing = list_part(part)
        write(options.directory / f"{part}.txt", listing)
        print(f"{part}: {len(listing)} names", flush=True)


if __name__ == "__main__":
    main()
