"""Prints the numbers of pytest workers for `tools/test`: for quick tests, tests without a JVM and tests with one."""

import math
import os
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

GIB = 1024**3
WORKER_BYTES = GIB
JVM_WORKER_BYTES = 4 * GIB
"""The memory that one worker needs for the JVMs of a cluster: ZooKeeper, brokers, controllers and clients."""
WORKERS_MAX = 16
"""The most pytest workers to start, since each one collects all tests before it runs any."""


class Machine(NamedTuple):
    cores: int
    memory_bytes: int


def workers(machine):
    """Return three pytest worker counts: for the quick tests, for all tests without a JVM, and for tests with a JVM."""
    # Many heavy tests wait for a timeout, so two share a core. The quick tests do not.
    without_jvm = min(machine.cores * 2, machine.memory_bytes // WORKER_BYTES, WORKERS_MAX)
    # A cluster of JVMs needs two cores while it starts. It then mostly waits, so two cores are enough for three.
    with_jvm = min(machine.cores * 3 // 2, math.ceil(machine.memory_bytes / JVM_WORKER_BYTES), WORKERS_MAX)
    return max(min(machine.cores, without_jvm), 1), max(without_jvm, 1), with_jvm


def host():
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count()
    return Machine(cores or 1, os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))


def within_cgroups(machine, root=Path("/")):
    """Return the machine's cores and memory, capped by this process's cgroup limits (v1 or v2), as in a container."""
    cores, memory_bytes = machine
    for directory in _cgroup_directories(root):
        match _limits(directory, "cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"):
            case [quota_us, period_us]:
                cores = min(cores, math.ceil(quota_us / period_us))
        memory_bytes = min([memory_bytes, *_limits(directory, "memory.max", "memory.limit_in_bytes")])
    return Machine(cores, memory_bytes)


def _cgroup_directories(root):
    for line in _text(root / "proc/self/cgroup").splitlines():
        _, controllers, path = line.split(":", 2)
        group = Path(path.lstrip("/"))
        for ancestor in (group, *group.parents):
            yield root / "sys/fs/cgroup" / controllers / ancestor


def _limits(directory, *names):
    """Return the numbers in the given cgroup files. Skip missing files, and `max` and -1, which mean no limit."""
    return [int(word) for name in names for word in _text(directory / name).split() if word.isdecimal()]


def _text(path):
    with suppress(OSError):
        return path.read_text()
    return ""


if __name__ == "__main__":
    print(*workers(within_cgroups(host())))  # noqa: T201
