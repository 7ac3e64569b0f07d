"""Record Kafka's responses to generated requests, or replay the recordings against pykraft without a JVM.

Recordings are pickle files. They are valid for 20 hours, because their records contain timestamps.
"""

import argparse
import pickle
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from pykraft.lab.prepare import prepare
from tests.wire.themes import themes
from tests.wire.verdict import Verdict


def record(theme, release, files):
    prepare(release)
    with theme.sides.pykraft_side(release, theme.settings(release)) as pykraft:
        served = pykraft.versions
    with (
        TemporaryDirectory() as directory,
        theme.sides.kafka_side(Path(directory), release, theme.settings(release)) as kafka,
    ):
        theme.prepare(kafka)
        for seed, file in files.items():
            file.write_bytes(pickle.dumps(theme.recorder(kafka, served, seed).run()))
    return 0


def replay(theme, release, files):
    verdict = Verdict(release)
    with theme.sides.pykraft_side(release, theme.settings(release)) as pykraft:
        theme.prepare(pykraft)
        for seed, file in files.items():
            verdict.add(seed, theme.replay(pykraft, pickle.loads(file.read_bytes())))
    sys.stdout.write("\n".join([*verdict.problems, f"{verdict}\n"]))
    return bool(verdict.problems)


def main():
    example = "example: python -m tests.wire record general 3.9.1 recordings --seeds 0 10"
    parser = argparse.ArgumentParser(prog="python -m tests.wire", description=__doc__, epilog=example)
    parser.add_argument("action", choices=["record", "replay"], help="`record` skips the seeds that the folder has")
    parser.add_argument("theme", choices=themes())
    parser.add_argument("release")
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seeds", type=int, nargs=2, metavar=("FIRST", "END"), help="default: the nightly run's")
    options = parser.parse_args()
    theme, is_replay = themes()[options.theme], options.action == "replay"
    options.folder.mkdir(parents=True, exist_ok=True)
    files = {
        seed: file
        for seed in range(*options.seeds or [theme.nightly_seeds])
        if (file := options.folder / f"{options.theme}-{options.release}-{seed}.pickle").exists() == is_replay
    }
    if not files:
        parser.error(f"{options.folder} has {'none' if is_replay else 'all'} of these seeds")
    return (replay if is_replay else record)(theme, options.release, files)


if __name__ == "__main__":
    sys.exit(main())
