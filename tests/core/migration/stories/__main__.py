"""Records generated migrations under Kafka's controller, or compares pykraft with the recordings (without a JVM).

python -m tests.core.migration.stories record DIRECTORY --seeds 1 2 3
python -m tests.core.migration.stories compare DIRECTORY --like-kafka
"""

import argparse
import json
import logging
import sys
import tempfile
from collections import Counter
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from tests.core.migration.stories.comparison import compare
from tests.core.migration.stories.recording import record, repeat

DIFFERENCES_SHOWN_MAX = 5


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["record", "compare"])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--release", default=jars.DEFAULT_VERSION)
    parser.add_argument("--seeds", type=int, nargs="+", default=range(1, 11))
    parser.add_argument("--steps", type=int, default=500, help="operations of each recorded story")
    parser.add_argument("--like-kafka", action="store_true")
    parser.add_argument("--real-zookeeper", action="store_true", help="compare with a real ZooKeeper, as recorded")
    options, total = parser.parse_args(), Counter(unlisted=0)
    logging.disable(logging.WARNING)
    options.directory.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory, Lab(directory, options.release) as lab:
        server = None
        if options.action == "record" or options.real_zookeeper:
            jars.ensure(options.release)
            server = lab.zookeeper(extra={"forceSync": "no"}).address
        for seed in options.seeds:
            path = options.directory / f"{options.release}-{seed}.json"
            if options.action == "record":
                path.write_text(json.dumps(record(lab.folder / str(seed), server, lab.version, seed, options.steps)))
                sys.stderr.write(f"{path}\n")
                continue
            recording, way = json.loads(path.read_text()), {"like_kafka": options.like_kafka}
            verdict = compare(recording, repeat(recording, server, **way), **way)
            total.update(verdict.counts, unlisted=len(verdict.unlisted))
            lines = [*verdict.unlisted[:DIFFERENCES_SHOWN_MAX], f"up to seed {seed}: {dict(total)}"]
            sys.stderr.writelines(f"{line}\n" for line in lines)
    return int(total["unlisted"] > 0)


sys.exit(main())
