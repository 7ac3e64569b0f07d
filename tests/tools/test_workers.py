"""`tools/test` runs as many tests at a time as the cores and the memory allow."""

import pytest

from tests.support.workers import GIB, Machine, within_cgroups, workers

LARGE = Machine(64, 256 * GIB)
SMALL = Machine(2, 8 * GIB)


@pytest.mark.parametrize(
    ("cores", "memory_gib", "expected"),
    [
        (2, 7, (2, 4, 2)),
        (2, 64, (2, 4, 3)),
        (8, 32, (8, 16, 8)),
        (8, 4, (4, 4, 1)),
        (1, 0.5, (1, 1, 1)),
        (64, 256, (16, 16, 16)),
    ],
)
def test_the_worker_count_is_limited_by_both_cores_and_memory(cores, memory_gib, expected):
    assert workers(Machine(cores, int(memory_gib * GIB))) == expected


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"cpu.max": "max 100000", "memory.max": "max"}, LARGE),
        ("0::/ci/job", {"ci/job/cpu.max": "150000 100000", "ci/memory.max": 8 * GIB}, SMALL),
        ("1:cpu:/", {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 1000}, LARGE),
        (
            "1:cpu:/docker/a\n4:memory:/docker/a",
            {"cpu/cpu.cfs_quota_us": 2000, "cpu/cpu.cfs_period_us": 1000, "memory/memory.limit_in_bytes": 8 * GIB},
            SMALL,
        ),
    ],
)
def test_cgroup_limits_reduce_the_available_cores_and_memory(tmp_path, groups, files, expected):
    contents = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": value for name, value in files.items()}
    for name, content in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{content}\n")
    assert within_cgroups(LARGE, tmp_path) == expected


def test_without_cgroups_all_cores_and_memory_count_as_available(tmp_path):
    assert within_cgroups(LARGE, tmp_path) == LARGE
