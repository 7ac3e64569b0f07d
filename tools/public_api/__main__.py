"""Write the listing of a checkout's public API.

If the output directory belongs to a release in tools/release_history/releases.py, only the differences from the
previous release are written.

example: python -m tools.public_api . tests/compatibility/released/COMMIT
"""

from __future__ import annotations

from tools.public_api import PARTS, checkout_arguments, list_part, released, write


def main() -> None:
    options = checkout_arguments("python -m tools.public_api", __doc__, parts=True)
    for part in options.part or PARTS:
        listing = list_part(part)
        if options.directory.resolve().parent == released.LISTINGS:
            released.store(options.directory.resolve().name, part, listing)
        else:
            write(options.directory / f"{part}.txt", listing)
        print(f"{part}: {len(listing)} names", flush=True)


if __name__ == "__main__":
    main()
