"""The broker settings on which the cases depend. The suite writes them into the broker's properties file.

A broker with another configuration format has to get them from its user, so the manual lists this table, and a case
names a setting with `Broker.depending_on` where another value can make it fail.
"""

from typing import Final, NamedTuple


class NeededSetting(NamedTuple):
    """A broker setting, its value in each mode, and the manual's sentence on why the cases need it.

    A value of None leaves the setting out of that mode's properties file.
    """

    key: str
    kraft: int | None
    zookeeper: int | None
    why: str
    only_for: str | None = None
    """The id of the one case that restarts the broker with this value, or None if every start has it."""


LAG_LIMIT: Final = NeededSetting("replica.lag.time.max.ms", 1500, 400, "Cases wait for an ISR to shrink.")
REGISTRATION_TIMEOUT: Final = NeededSetting(
    "initial.broker.registration.timeout.ms",
    600_000,
    600_000,
    "Cases hold back the registration, and the broker must not give up meanwhile.",
)
SHORT_REGISTRATION_TIMEOUT: Final = NeededSetting(
    REGISTRATION_TIMEOUT.key,
    3000,
    None,
    "The case waits for the broker to give up. The suite writes 30% of `--timeout`.",
    only_for="B-REG-08",
)
CONTROLLER_TIMEOUT: Final = NeededSetting(
    "controller.socket.timeout.ms",
    1000,
    None,
    "The broker has to give up on a heartbeat without a response within `--timeout`.",
    only_for="B-HB-09",
)
HEARTBEAT_INTERVAL: Final = NeededSetting(
    "broker.heartbeat.interval.ms", 200, 100, "Cases wait for many heartbeats in a row."
)
NEEDED_SETTINGS: Final = (
    LAG_LIMIT,
    HEARTBEAT_INTERVAL,
    NeededSetting(
        "replica.fetch.wait.max.ms",
        50,
        50,
        "Cases notice whether a follower goes on fetching. Kafka also refuses a value above the lag limit.",
    ),
    NeededSetting("replica.fetch.backoff.ms", 50, 50, "Cases wait for the broker to follow a new leader."),
    REGISTRATION_TIMEOUT,
    NeededSetting(
        "log.cleaner.dedupe.buffer.size",
        2**21,
        2**21,
        "No verdict depends on it. It saves Kafka from allocating 128 MiB at each start.",
    ),
    CONTROLLER_TIMEOUT,
    SHORT_REGISTRATION_TIMEOUT,
)


def for_every_start(*, is_kraft: bool) -> dict[str, int]:
    """Return the value of each setting that every properties file of a mode has, by its key."""
    values = {each.key: each.kraft if is_kraft else each.zookeeper for each in NEEDED_SETTINGS if not each.only_for}
    return {key: value for key, value in values.items() if value is not None}
