"""`python -m codegen show NAME VERSION` prints the decoder and encoder of one version of a message.

To write the generated files, run `tools/generate`.
"""

import argparse
import importlib
import sys
from pathlib import Path
from typing import Final

from codegen.modules import module_name, module_text
from codegen.registry import api_text, releases_module_text
from codegen.releases import load_releases
from codegen.schema import Message, SchemaError, load
lazy from pykraft.protocol.codec import compiler

ROOT: Final = Path(__file__).resolve().parent.parent
PROTOCOL: Final = Path("pykraft/protocol")
FOLDERS: Final = ("messages", "records")
_PACKAGE_TEXTS: Final = {
    "messages": '"""Generated: requests, responses, headers and data messages, one module each."""\n',
    "records": '"""Generated: the records of the metadata log, one module each."""\n',
}


def load_all(root: Path) -> list[Message]:
    """Load all message schemas and then all record schemas, each sorted by name."""
    messages = []
    for directory in FOLDERS:
        for path in sorted((root / "schemas" / directory).glob("*.json")):
            message = load(path)
            if message.name != path.stem or message.is_record != (directory == "records"):
                raise SchemaError(f"{directory}/{path.name}: holds the {message.type} {message.name}")
            messages.append(message)
    return messages


def generate(root: Path) -> dict[Path, str]:
    """Return the text of every generated file, by its path from the root of the checkout."""
    messages = load_all(root)
    files = {PROTOCOL / directory / "__init__.py": text for directory, text in _PACKAGE_TEXTS.items()}
    for message in messages:
        directory = "records" if message.is_record else "messages"
        files[PROTOCOL / directory / f"{module_name(message)}.py"] = module_text(message)
    files[PROTOCOL / "api_tables.py"] = api_text(messages)
    releases = load_releases(root / "schemas" / "releases.json")
    files[PROTOCOL / "release_tables.py"] = releases_module_text(releases)
    return files


def show(name: str, version: int) -> str:
    """Return the source of the compiled decoder and encoder for one version of a message or record.

    `name` is the schema's or the class's name. Examples of the code that handles consecutive array elements of equal
    layout in bulk follow at the end.
    """
    for message in load_all(ROOT):
        if name in (message.name, message.class_name):
            directory = "records" if message.is_record else "messages"
            module = importlib.import_module(f"pykraft.protocol.{directory}.{module_name(message)}")
            cls = getattr(module, message.class_name)
            if version not in message.versions:
                raise SystemExit(f"{name} has versions {message.versions}, not {version}")
            return "\n\n".join(
                [
                    compiler.decoder_source(cls, version),
                    compiler.encoder_source(cls, version),
                    *(compiler.run_sources(cls, version) if compiler.RUNS else ()),
                ]
            )
    raise SystemExit(f"no schema is named {name}")


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m codegen", description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    shown = commands.add_parser("show", help="print the straight-line code of one version")
    shown.add_argument("name")
    shown.add_argument("version", type=int)
    options = parser.parse_args(arguments)
    try:
        print(show(options.name, options.version), end="")
    except SchemaError as error:
        print(error, file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
