"""Regenerate every committed file that needs no JVM: the message classes, and the generated pages of the manual."""

import argparse
import sys
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from codegen.__main__ import FOLDERS, PROTOCOL, ROOT, generate
from codegen.schema import SchemaError
from tools.generators.output import Output
lazy from tools.generators import (
    broker_differences,
    conformance_rules,
    conformance_settings,
    diagrams,
    event_tables,
    fault_tables,
    finding_codes,
    log_lines,
    migration_differences,
    supported,
)
lazy from tools.manual import conformance_matrix


def outputs() -> Iterator[Output]:
    """Yield the files of each generator."""
    yield Output(
        {ROOT / path: text for path, text in generate(ROOT).items()},
        [ROOT / PROTOCOL / directory / "*.py" for directory in FOLDERS],
    )
    # These import the message classes, so they must wait until the caller has written those.
    parts: Mapping[Path, Callable[[str], str]] = {
        broker_differences.PAGE: broker_differences.render,
        conformance_settings.PAGE: conformance_settings.render,
        diagrams.PAGE: diagrams.render,
        event_tables.PAGE: event_tables.render,
        finding_codes.PAGE: finding_codes.render,
        log_lines.PAGE: log_lines.render,
        migration_differences.PAGE: migration_differences.render,
        supported.PAGE: supported.render,
        **fault_tables.PAGES,
    }
    yield Output({page: render(page.read_text("utf-8")) for page, render in parts.items()})
    rules = conformance_rules.DIRECTORY
    yield Output({rules / name: text for name, text in conformance_rules.pages().items()}, [rules / "*.md"])
    yield Output({conformance_matrix.PUBLISHED / "README.md": conformance_matrix.page()})


def main(arguments: list[str] | None = None) -> int:
    """Update the generated files that are out of date. With --check, only list them."""
    parser = argparse.ArgumentParser(prog="tools/generate", description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing; exit with 1 if a file is out of date")
    is_check, code = parser.parse_args(arguments).check, 0
    try:
        for output in outputs():
            for path, state in output.differences().items():
                remedy = "run tools/generate" if is_check else "written" if path in output.texts else "removed"
                print(f"{path.relative_to(ROOT)} is {state}: {remedy}")
                code = int(is_check)
            if not is_check:
                output.write()
    except SchemaError as error:
        print(error, file=sys.stderr)
        return 2
    return code


if __name__ == "__main__":
    sys.exit(main())
