"""What the package costs those who only import it: modules, memory, space on disk."""

from __future__ import annotations

import io
import json
import marshal
import subprocess
import sys
import zipfile
from pathlib import Path
from typing import Final

import pytest

import pykraft.protocol

MODULES_MAX: Final = 24
MEMORY_KIB_MAX: Final = 15 * 1024
PROTOCOL: Final = Path(pykraft.protocol.__file__).parent
PROTOCOL_BYTES_MAX: Final = 1_350_000
WHEEL_BYTES_MAX: Final = 2_400_000
UNPACKED_BYTES_MAX: Final = 6_500_000
PYC_HEADER_BYTES: Final = 16

# Prints the resident memory that the import added to a bare interpreter, and the modules beyond those of msgspec.
MEASURE: Final = """
import importlib, json, sys
def resident_kib():
    with open("/proc/self/statm") as told:
        return int(told.read().split()[1]) * 4
memory = resident_kib()
import msgspec
before = set(sys.modules)
importlib.import_module(sys.argv[1])
print(json.dumps([resident_kib() - memory, sorted(set(sys.modules) - before)]))
"""


@pytest.mark.skipif(not Path("/proc/self/statm").exists(), reason="reads resident memory from /proc")
@pytest.mark.parametrize("module", ["pykraft.protocol", "pykraft.protocol.api", "pykraft.protocol.frame"])
def test_import(module: str) -> None:
    """Modules stand for time, which depends on the machine: `tools/bench start` measures it beside Kafka."""
    done = subprocess.run([sys.executable, "-c", MEASURE, module], capture_output=True, text=True, check=True)
    memory_kib, modules = json.loads(done.stdout)
    assert len(modules) <= MODULES_MAX, modules
    assert "pykraft.protocol.codec.compiler" not in modules
    assert memory_kib <= MEMORY_KIB_MAX


def sources(package: Path) -> list[Path]:
    """What a wheel has of a package."""
    return [path for path in package.rglob("*") if path.is_file() and "__pycache__" not in path.parts]


def test_size_with_bytecode() -> None:
    """Of the whole of pykraft.protocol, as an installer leaves it: sources and their bytecode."""
    files = sources(PROTOCOL)
    compiled = [compile(path.read_bytes(), str(path), "exec") for path in files if path.suffix == ".py"]
    assert len(compiled) > 200
    bytecode = sum(PYC_HEADER_BYTES + len(marshal.dumps(code)) for code in compiled)
    assert sum(path.stat().st_size for path in files) + bytecode <= PROTOCOL_BYTES_MAX


@pytest.mark.integration
def test_size_of_the_wheel() -> None:
    """Of the whole of pykraft, packed as wheels are and unpacked again, without the bytecode an installer may add."""
    files = sources(PROTOCOL.parent)
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as wheel:
        for path in files:
            wheel.write(path, path.relative_to(PROTOCOL.parents[1]))
    assert len(packed.getvalue()) <= WHEEL_BYTES_MAX
    assert sum(path.stat().st_size for path in files) <= UNPACKED_BYTES_MAX
