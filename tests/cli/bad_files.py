"""Runs commands on bad files, each in a fork with a cap on memory and processor time.

`python -m tests.cli.bad_files DIRECTORY < RUNS` reads a JSON list of runs and prints a JSON list of outcomes. A command
that accepts its file is ended when it first opens a socket or starts a program, so nothing is contacted.
"""

import gc
import gzip
import json
import os
import resource
import signal
import sys
import traceback
from pathlib import Path
from random import Random

ACCEPTED = 99
"""The exit code for a command that accepted its file and went on to open a socket, start a program or sleep."""
MEMORY_BYTES = 500 << 20
PROCESSOR_S = 10
WALL_S = 300
_LEAVES_PROCESS = {"socket.bind", "socket.connect", "socket.getaddrinfo", "subprocess.Popen"}
_BEGIN = b'{"type":"journal","format":1,"time_ms":0,"writer":"test"}\n'
_CONTENTS = {
    "empty": b"",
    "noise": Random(1).randbytes(2_000),
    "latin-1": b'{"caf\xe9": 1}\n# caf\xe9\n',
    "cut-utf-16": "a = 1\n".encode("utf-16")[:-1],
    "escapes": b'node.id=\\u12\x1b[2J\n"\x1b[2J"=1',
    "other-shape": b'{"\\u001b[2J": ["\\ud800"], "format": 1}',
    "deep-json": b'{"x":' + b"[" * 99_999,
    "deep-toml": b"on=" + b"[" * 9_999,
    "deep-key": b"a." * 30_000 + b"a=1",
    "long-json": b'{"format":' + b"9" * 5_000 + b"}",
    "long-toml": b"format=" + b"9" * 5_000,
    "bad-lines": _BEGIN + b'{"x":' + b"[" * 9_999 + b'\n{"type":"request","peer":"\xff"}\n',
    "open-comments": b"/* " * 30_000,
    "cut-gzip": gzip.compress(b"{}" * 500)[:-9],
}
TOO_LARGE = ("endless", "huge", "bomb")
BAD_FILES = (*_CONTENTS, *TOO_LARGE, "directory", "missing")


def _make_files(directory: Path) -> None:
    for name, content in _CONTENTS.items():
        (directory / name).write_bytes(content)
    (directory / "endless").symlink_to("/dev/zero")
    with (directory / "huge").open("wb") as sparse:
        sparse.truncate(1 << 30)
    (directory / "bomb").write_bytes(gzip.compress(b" " * (16 << 20)) * 64)
    (directory / "directory").mkdir()


def _child(words: list[str], directory: Path) -> int:
    from pykraft.cli.main import main
    from pykraft.common import real_time

    os.chdir(directory)
    for number, name in enumerate((os.devnull, "stdout", "stderr")):
        os.dup2(os.open(name, os.O_RDWR | os.O_CREAT), number)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    resource.setrlimit(resource.RLIMIT_CPU, (PROCESSOR_S, PROCESSOR_S))
    signal.alarm(WALL_S)
    sys.addaudithook(lambda event, _: event in _LEAVES_PROCESS and os._exit(ACCEPTED))
    if "follow" in words:  # It waits for more lines when it has read all.
        real_time.sleep = lambda _: os._exit(ACCEPTED)
    try:
        return main(words)
    except SystemExit as ended:
        return ended.code
    except BaseException:
        traceback.print_exc()
        return 1
    finally:
        sys.modules["logging"].shutdown()
        sys.stdout.flush()
        sys.stderr.flush()


def _outcome(run: dict, directory: Path) -> dict:
    """Run the command that `run` describes in a forked process, and return its exit code, stdout and stderr.

    Its input files, including a link to the bad one, are first created in `directory`.
    """
    for name, text in {**run["files"], run["place"]: None}.items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if text is None:
            path.symlink_to(directory.parent / run["bad"])
        else:
            path.write_bytes(text.encode("latin-1"))
    if not (pid := os.fork()):
        os._exit(_child(run["words"], directory))
    code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    return {"code": code, **{name: (directory / name).read_text(errors="replace") for name in ("stdout", "stderr")}}


def _prepare() -> None:
    """Import pykraft and build its argument parser in advance, so that the forked processes need not."""
    import pkgutil
    from importlib import import_module

    from pykraft.cli import main
    from pykraft.cli.completion import load_all

    parser = main.make_parser(main.COMMANDS)
    load_all(parser)
    main.make_parser = lambda _: parser
    for package in ("pykraft.server", "pykraft.security", "pykraft.rehearsal"):
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)
    for name in ("tomllib", "cryptography.hazmat.primitives.serialization.pkcs12"):
        import_module(name)
    gc.freeze()


if __name__ == "__main__":
    root = Path(sys.argv[1])
    _make_files(root)
    _prepare()
    json.dump([_outcome(run, root / str(number)) for number, run in enumerate(json.load(sys.stdin))], sys.stdout)
