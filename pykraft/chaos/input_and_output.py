"""The input records that a chaos run wrote for the application, and the output that it read back."""

from collections import Counter
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from pykraft.chaos.tokens import Input, Tally, Tokens


@dataclass
class WrittenInput:
    """The records that a chaos run has written to the application's input topic.

    `failure` is the reason for the latest failed write.
    """

    topic: str
    tokens: Tokens
    acknowledged: list[Input] = field(default_factory=list)
    failure: str | None = None
    further: list[Input] = field(default_factory=list)
    """Extra records written after the faults, to test whether the application still works. Not in `acknowledged`."""
    initial_partitions: int = 0
    """The topic's partition count when the run began.

    A correct consumer may take minutes to notice an added partition.
    """


@dataclass
class ReadOutput:
    """The application's output as last read. `topics` is empty if a command or a function supplies the output."""

    input: WrittenInput
    topics: tuple[str, ...]
    tally: Tally = field(default_factory=lambda: Tally(Counter(), may_hide_repeats=False))
    failure: str | None = None
    is_growing: bool = False
    gone: AbstractSet[int] = frozenset()
    """The numbers of the input records that are missing from the output and also gone from the input topic."""

    def inputs_with(self, copies_min: int) -> list[Input]:
        """Return the acknowledged input records that occur at least `copies_min` times in the output."""
        return [record for record in self.input.acknowledged if self.tally.copies[record.number] >= copies_min]

    @property
    def inputs_by_topic(self) -> dict[str, int]:
        """For each output topic, the number of acknowledged input records whose results were found there."""
        return {
            topic: sum(record.number in numbers for record in self.input.acknowledged)
            for topic, numbers in zip(self.topics, self.tally.by_source, strict=False)
        }

    @property
    def absent(self) -> list[Input]:
        """The acknowledged inputs that the output lacks."""
        return [record for record in self.input.acknowledged if not self.tally.copies[record.number]]

    @property
    def is_complete(self) -> bool:
        """Whether the output has every acknowledged input."""
        return bool(self.input.acknowledged) and not self.absent
