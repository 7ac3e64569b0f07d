"""Measures a chaos run through a migration."""

import sys
from contextlib import chdir
from pathlib import Path
from typing import Final

from pykraft.lab.errors import LabError
from tools.benchmarks.growth.processes import Cost, forked, run
from tools.benchmarks.growth.stages import Target

TOPICS: Final = 100
APPLICATION: Final = Path(__file__).with_name("chaos_producer.py")


def migration_run(target: Target) -> Cost:
    """Run the schedule `migration`. The topics and the rate of records grow with the scale. Raises LabError."""
    topics = TOPICS * target.scale
    options = (f"--topic=topic-{number}:3" for number in range(topics))
    with chdir(target.folder):
        cost = forked(run, "chaos", "--schedule=migration", *options, "--", sys.executable, APPLICATION, topics)
    if any(target.folder.glob("pykraft-chaos-*.toml")):  # The schedule is saved only after a finding.
        raise LabError("the chaos run of a correct application has a finding")
    return cost
