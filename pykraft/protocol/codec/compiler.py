"""Generates and compiles the decoder or encoder for one version of a message, from its field definitions."""

import os
from collections.abc import Callable, Iterator
from typing import Any, Final

from pykraft.protocol.codec import run_source, source, wire
from pykraft.protocol.codec.failures import READ_FAILURES, WRITE_FAILURES, decode_carefully, encode_carefully
from pykraft.protocol.codec.reader_source import Reader
from pykraft.protocol.codec.runs import read_in_runs, write_in_runs
from pykraft.protocol.codec.writer_source import Writer
from pykraft.protocol.layout import is_flexible, layout
from pykraft.protocol.shapes import Shaped
from pykraft.protocol.structs import AnyStruct, TopStruct

RUNS = os.environ.get("PYKRAFT_CODEC_RUNS") != "0"
"""Whether newly compiled codecs use the bulk fast path for arrays of structs; see the module `runs`."""

_GLOBALS: Final = {
    **wire.NAMES,
    "read_in_runs": read_in_runs,
    "write_in_runs": write_in_runs,
    "READ_FAILURES": READ_FAILURES,
    "decode_carefully": decode_carefully,
    "WRITE_FAILURES": WRITE_FAILURES,
    "encode_carefully": encode_carefully,
}


def build(text: str, cls: type[TopStruct], name: str) -> Any:
    """Execute the generated source of a decoder or encoder, and return its function `name`."""
    return source.run(text, cls, name, _GLOBALS)


def decoder_source(cls: type[TopStruct], version: int) -> str:
    """Generate the source of `decode(data, start) -> message` for one version. It rejects trailing bytes."""
    return _written(cls, version, lambda module: Reader(module).decode(cls))


def prefix_decoder_source(cls: type[TopStruct], version: int) -> str:
    """Generate the source of `decode_prefix(data, p) -> (message, end position)`, which allows trailing bytes."""
    return _written(cls, version, lambda module: Reader(module).decode_prefix(cls))


def encoder_source(cls: type[TopStruct], version: int) -> str:
    """The source of `encode(message) -> bytes` for one version."""
    return _written(cls, version, lambda module: Writer(module).encode(cls))


def run_sources(cls: type[TopStruct], version: int) -> Iterator[str]:
    """Yield sample source of the bulk reader and writer for each struct array of a message that supports them."""
    for struct in dict.fromkeys(_in_runs(cls, version)):
        shape = run_source.example(struct, version)
        shaped = Shaped(struct, version, shape, flexible=is_flexible(cls, version))
        title = f"# {struct.__name__} with the lengths {shape}\n"
        yield from (title + run_source.reader(shaped), title + run_source.writer(shaped))


def _in_runs(cls: type[AnyStruct], version: int) -> Iterator[type[AnyStruct]]:
    for field in layout(cls):
        if field.struct is not None and version in field.versions:
            if field.is_array and run_source.suits(field.struct, version):
                yield field.struct
            yield from _in_runs(field.struct, version)


def _written(cls: type[TopStruct], version: int, write: Callable[[source.Module], None]) -> str:
    module = source.Module(version, flexible=is_flexible(cls, version), runs=run_source.suits if RUNS else _never)
    write(module)
    return module.text()


def _never(cls: type[AnyStruct], version: int) -> bool:
    return False
