"""Summarizes a comparison of pykraft with Kafka: request counts, and unexpected differences in the responses."""

from pykraft.faults.kafkas_errors import kafkas_errors
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from tests.wire.listed import listed


class Verdict:
    """The counts of compared requests, and the unexpected differences, for one Kafka release."""

    def __init__(self, release):
        self.release, self.problems, self.keys = release, [], set()
        self.sent = self.compared = self.listed = self.failing = 0

    def add(self, seed, replay):
        """Run a `comparison.Replay`, count its requests, and collect its unexpected differences."""
        self.sent += len(replay.episode.steps)
        for position, (step, differences) in enumerate(replay):
            self.compared += 1
            self.failing += replay.side.state is not None
            self.keys.add(key := ApiKey(step.request.API_KEY))
            for difference in differences:
                if difference.is_false_pass or not listed(difference, self.release):
                    self.problems.append(f"seed {seed}, step {position}: {difference}")
                else:
                    self.listed += 1
            if (known := kafkas_errors(key)) is not None:
                unknown = set(error_names(step.response)) - {difference.name for difference in known}
                self.problems += [
                    f"faults/kafkas_errors.py lacks {difference} for {key.name}" for difference in unknown
                ]

    def __str__(self):
        found = f"{self.listed} listed differences, {len(self.problems)} problems"
        if self.failing:
            found = f"{self.failing} while partitions could not commit; {found}"
        return f"{self.release}: compared {self.compared} of {self.sent} requests of {len(self.keys)} APIs; {found}"
