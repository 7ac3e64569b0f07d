"""Remembers the voters of the quorum, and its elections."""

from typing import Final, NamedTuple

from pykraft.core.raft.voter_set import VoterSet
from pykraft.toolkit.log.diagnosis.problems import Mark, Repeats, repeated
from pykraft.toolkit.log.timeline.playback import Step

STORM_ELECTIONS_MIN: Final = 10
STORM_WINDOW_MS: Final = 30 * 60_000
ROLLING_RESTARTS_MAX: Final = 3
"""The number of elections per voter that rolling restarts may explain. An election storm must have more."""


class Storm(NamedTuple):
    """An election storm: many elections in a short period, and the controllers that restarted during it."""

    elections: Repeats
    restarted: tuple[int, ...]


class QuorumTracker:
    """Tracks the voters and detects election storms.

    `voters` is empty until the log names them. `voter_set` is set only for a dynamic quorum.
    """

    def __init__(self) -> None:
        self.voters: tuple[int, ...] = ()
        self.voter_set: VoterSet | None = None
        self.changed_ms = 0
        """When the voters or the features last changed. Controllers register soon after either."""
        self.storm: Storm | None = None
        self._elections: tuple[Mark, ...] = ()
        self._restarts_ms: dict[int, int] = {}

    def forget_events(self) -> None:
        """Forget the elections so far."""
        self.storm, self._elections = None, ()

    def add(self, step: Step) -> None:
        """Track the voter changes, controller restarts and election in one replay step."""
        voters = self.voters
        if step.voters is not None:
            self.voter_set, self.voters = step.voters, tuple(step.voters.ids)
        elif step.election is not None and step.election.voters:
            self.voters = tuple(sorted(each.voter_id for each in step.election.voters))
        if voters != self.voters or step.delta.features:
            self.changed_ms = step.time_ms
        for key, before in step.delta.controllers.items():
            after = step.image.controllers.get(key)
            if before is not None and after is not None and before.incarnation_id != after.incarnation_id:
                self._restarts_ms[key] = step.time_ms
        if step.election is not None:
            self.add_election(Mark(step.offset, step.time_ms))

    def add_election(self, mark: Mark) -> None:
        """Count an election."""
        needed = max(STORM_ELECTIONS_MIN, ROLLING_RESTARTS_MAX * len(self.voters) + 1)
        recent = self._elections = (*self._elections, mark)[-needed:]
        if len(recent) < needed or mark.time_ms - recent[0].time_ms > STORM_WINDOW_MS:
            return
        elections = Repeats(recent[0], mark, needed)
        if self.storm is not None and self.storm.elections.last == recent[-2]:
            elections = repeated(self.storm.elections, mark)
        restarted = (key for key, time_ms in self._restarts_ms.items() if time_ms >= elections.first.time_ms)
        self.storm = Storm(elections, tuple(sorted(restarted)))
