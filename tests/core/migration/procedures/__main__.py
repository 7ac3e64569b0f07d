"""Records migration procedures under Kafka's controllers, or compares pykraft with the recordings (without a JVM).

python -m tests.core.migration.procedures record DIRECTORY --seeds 1 2 3
python -m tests.core.migration.procedures compare DIRECTORY --seeds 1 2 3 --like-kafka
"""

import argparse
import json
import logging
import sys
from collections import Counter
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from tests.core.migration.procedures.controllers import start_host
from tests.core.migration.procedures.generator import draw_story
from tests.core.migration.procedures.recording import compare, record


def record_all(options):
    jars.ensure(jars.DEFAULT_VERSION)
    with Lab(options.directory / "lab") as lab:
        host = start_host(lab)
        server = lab.zookeeper(extra={"forceSync": "no"}).address
        for seed in options.seeds:
            path = options.directory / f"{seed}.json"
            path.write_text(json.dumps(record(draw_story(seed), host, server, lab.version)))
            sys.stderr.write(f"{path}\n")
    return 0


def compare_all(options):
    total = Counter()
    for seed in options.seeds:
        recording = json.loads((options.directory / f"{seed}.json").read_text())
        found = compare(recording, like_kafka=options.like_kafka)
        total.update(found.listed, stories=1, steps=found.steps, unlisted=int(found.unlisted is not None))
        sys.stderr.write(f"seed {seed}: {found.unlisted or sorted(found.listed)}\n")
    sys.stderr.write(f"{dict(total)}\n")
    return int(total["unlisted"] > 0)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["record", "compare"])
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seeds", type=int, nargs="+", default=range(1, 41))
    parser.add_argument("--like-kafka", action="store_true")
    options = parser.parse_args()
    logging.disable(logging.ERROR)
    return record_all(options) if options.action == "record" else compare_all(options)


sys.exit(main())
