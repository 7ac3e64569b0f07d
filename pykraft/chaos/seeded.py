"""Generates a random fault schedule from a seed. Does no IO.

Four sequences of faults run concurrently. In the first, one broker at a time is down or unreachable. In the second,
leaders and coordinators move, and brokers are slow or have stale metadata. The third loses requests and responses, and
the fourth rebalances groups. With three replicas and `min.insync.replicas=2`, Kafka promises to survive all of this. A
broker loses its records only if it is no longer in any ISR.

Some steps have an alternative fault for applications that use transactions. The alternatives consume no random numbers,
so they do not affect the schedule that a seed gives other applications.

The stages of a migration begin between two outages, because their rolling restarts take down one broker themselves.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import cycle
from random import Random
from typing import Final, get_args

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import STEPS_MAX, Schedule, Step, stage_by_stage
from pykraft.faults.errors import FaultError

DURATION_S: Final = 30.0
DURATION_S_MIN: Final = 2.0
DURATION_S_MAX: Final = float(STEPS_MAX)
"""The longest seeded schedule. It has less than one step per second, and so stays within the limit on steps."""
_CUT_BYTES_MAX: Final = 16
"""The most bytes that a truncated response keeps. Every complete response is longer."""
_AIMED_APIS: Final = ("Produce", "OffsetCommit", "Fetch")
_REBALANCE_S: Final = 4.0
_LOST_REQUESTS_S: Final = 1.0
_HITS_MIN: Final = 3
_RARE_REQUEST_S: Final = 6.0
"""How long a fault rule waits for an infrequent request; longer than the default auto-commit interval."""
_ROLLBACK_SHARE: Final = 1 / 3
"""The share of the seeds whose migration is rolled back once, before it runs to its end."""
_RECOVERY_S: Final = 0.8
"""The time between the end of an outage and the next stage of a migration. The next outage is at least 1 s away."""

type _Draw = Callable[[float], f.Fault]
"""A function that creates a fault, given its duration in seconds."""


def seeded_schedule(
    seed: int,
    duration_s: float = DURATION_S,
    *,
    brokers: Sequence[int] = (1, 2, 3),
    controllers: int = 1,
    log_dirs: int = 1,
    session_timeout_s: float = 3.0,
    recreate_topics: bool = False,
    instances: int = 1,
    migrates: bool = False,
) -> Schedule:
    """Generate a reproducible fault schedule from `seed` for a cluster with these nodes. Raises FaultError.

    With `migrates`, the cluster begins in ZooKeeper mode, and the faults are mixed with the stages of a migration.
    """
    if type(seed) is not int or seed < 0:
        raise FaultError(f"seed={seed!r}: give a whole number from 0")
    if not DURATION_S_MIN <= f.converted("duration", duration_s, float) <= DURATION_S_MAX:
        raise FaultError(f"duration {duration_s:g}: give {DURATION_S_MIN:g} to {DURATION_S_MAX:g} seconds for a seed")
    random, ids = Random(seed), sorted(brokers)
    outage_s = session_timeout_s + 1.0, session_timeout_s + 3.0
    tracks = [
        (_outages(random, ids, log_dirs), _transaction_outages(), outage_s, (1.0, 2.5)),
        (_minor_faults(random, ids, controllers), list[_Draw | None]([None]), (1.0, 3.0), (0.5, 2.0)),
        (_lost_responses(random), _lost_transaction_responses(), (1.0, 2.5), (1.5, 4.0)),
    ]
    outages, *others = ([*_track(random, duration_s, *track)] for track in tracks)
    steps = [step for track in (outages, *others) for step in track]
    if recreate_topics:
        steps.append(Step(round(random.uniform(0.2, 0.6) * duration_s, 1), f.RecreateTopic(for_s=1.0)))
    steps += _rebalances(random, duration_s)
    steps += _lost_requests(random, duration_s)
    if instances > 1:
        steps.append(Step(round(random.uniform(0.7, 0.9) * duration_s, 1), f.PauseApplication()))
    steps.sort(key=lambda each: each.at_s)
    if migrates:
        steps = _mixed(steps, _stages(random, outages, duration_s))
    description = f"Seed {seed}, for the brokers {', '.join(map(str, ids))}"
    return Schedule(f"seed {seed}", description, float(duration_s), tuple(steps))


def aimed(fault: f.Fault, rates: Mapping[str, float], consumer: str) -> f.Fault | None:
    """Adapt a generated fault to the application's traffic. `rates` has the requests per second for each API.

    A fault rule for an API that the application does not use is redirected to an API that it does use. If requests are
    so rare that a probabilistic rule might never fire, the rule fires on the next request instead. A rule for Fetch is
    limited to the client id `consumer`, so that it spares followers. Returns None for a rebalance or pause if there is
    no consumer group.
    """
    if isinstance(fault, f.Rebalance | f.PauseApplication):
        return fault if any(map(rates.get, ("JoinGroup", "Heartbeat", "ConsumerGroupHeartbeat"))) else None
    if not isinstance(fault, f.On):
        return fault
    api = next((each for each in (fault.rule["api"], *_AIMED_APIS) if rates.get(each)), fault.rule["api"])
    rule = fault.rule | {"api": api} | ({"client_id": consumer} if api == "Fetch" and consumer else {})
    if rates.get(api, 0) * (fault.for_s or 0) * fault.rule["probability"] >= _HITS_MIN:
        return f.On(for_s=fault.for_s, rule=rule)
    del rule["probability"], rule["times"]
    return f.On(for_s=_RARE_REQUEST_S, rule=rule)


def _track(
    random: Random,
    duration_s: float,
    draws: list[_Draw],
    with_transactions: Sequence[_Draw | None],
    lasts_s: tuple[float, float],
    pause_s: tuple[float, float],
) -> Iterator[Step]:
    """Yield a random sequence of schedule steps whose faults do not overlap.

    Each fault factory in `draws` is used once before any is repeated. The factories in `with_transactions` take turns
    to supply each step's alternative fault for transactional applications.
    """
    at_s, deck, others = random.uniform(0.5, min(2.0, duration_s / 2)), list[_Draw](), cycle(with_transactions)
    while at_s < duration_s - 0.5:
        deck = deck or random.sample(draws, len(draws))
        for_s = min(random.uniform(*lasts_s), duration_s - at_s)
        other = next(others)
        yield Step(round(at_s, 1), deck.pop()(round(for_s, 1)), None if other is None else other(round(for_s, 1)))
        at_s += for_s + random.uniform(*pause_s)


def _stages(random: Random, outages: Sequence[Step], duration_s: float) -> list[Step]:
    """Return the steps of a migration that ends finalized, spread evenly over the pauses between the `outages`."""
    course: list[f.Fault] = [f.Advance(stage="finalized")]
    if random.random() < _ROLLBACK_SHARE:
        course[:0] = f.Advance(stage=random.choice(("dual-write", "kraft-brokers"))), f.Rollback()
    faults = [step.fault for step in stage_by_stage(Step(0, each) for each in course)]
    pauses_s = [round(each.end_s + _RECOVERY_S, 1) for each in outages if each.end_s + _RECOVERY_S <= duration_s]
    pauses_s, shift = pauses_s or [0.0], random.random()
    return [Step(pauses_s[int((n + shift) * len(pauses_s) / len(faults))], each) for n, each in enumerate(faults)]


def _mixed(steps: Sequence[Step], stages: Sequence[Step]) -> list[Step]:
    """Merge the steps with the `stages` of a migration, and leave out the faults that do not fit their stage.

    A topic is instead recreated after the last stage, because the user has asked for that.
    """
    mixed: list[Step] = []
    postponed: list[Step] = []
    has_kraft_controller = False
    for step in sorted((*stages, *steps), key=lambda each: each.at_s):
        fault = step.fault
        if isinstance(fault, f.OfMigration):
            has_kraft_controller = fault.goal in get_args(f.Stage)[1:]
        if isinstance(fault, f.RecreateTopic | f.FailLogDir):
            fits = step.at_s >= stages[-1].at_s
        elif isinstance(fault, (*f.AT_THE_KRAFT_CONTROLLER, f.KillController)):
            fits = has_kraft_controller and not any(step.at_s < each.at_s <= step.end_s for each in stages)
        else:
            fits = True
        if fits:
            mixed.append(step)
        elif isinstance(fault, f.RecreateTopic):
            postponed.append(Step(stages[-1].at_s, fault))
    return sorted(mixed + postponed, key=lambda each: each.at_s)


def _rebalances(random: Random, duration_s: float) -> Iterator[Step]:
    """Yield rebalance steps at random times, far enough apart that the group can make progress before each."""
    at_s = random.uniform(2.0, 6.0)
    while at_s + _REBALANCE_S <= duration_s:
        yield Step(round(at_s, 1), f.Rebalance(for_s=_REBALANCE_S))
        at_s += random.uniform(14.0, 20.0)


def _lost_requests(random: Random, duration_s: float) -> Iterator[Step]:
    """Yield steps that drop Produce requests.

    Unlike a lost response, this loses the record if the producer gives up.
    """
    at_s = random.uniform(1.0, 8.0)
    while at_s + _LOST_REQUESTS_S <= duration_s:
        yield Step(round(at_s, 1), _rule("Produce", _LOST_REQUESTS_S, close=True))
        at_s += random.uniform(14.0, 20.0)


def _outages(random: Random, brokers: Sequence[int], log_dirs: int) -> list[_Draw]:
    def aim() -> f.Aim:
        """Choose a fault's target: half the time the busiest partition's leader or a coordinator,
        otherwise any broker.
        """
        aimed: list[f.Aim] = ["leader", "leader", "leader", "coordinator"]
        return random.choice(aimed) if random.random() < 0.5 else random.choice(brokers)

    draws: list[_Draw] = [
        lambda s: f.Kill(broker=aim(), for_s=round(s * random.choice((0.2, 1)), 1)),
        lambda s: f.ShutDown(broker=aim(), for_s=round(s / 2, 1)),
        lambda s: f.Freeze(broker=aim(), for_s=s),
        lambda s: f.CutOff(broker="leader", for_s=s),
        lambda s: f.Isolate(broker="leader", for_s=s),
        lambda s: f.PauseReplication(broker=random.choice(brokers), for_s=s),
        lambda s: f.SeparateBrokers(broker=aim(), for_s=s),
        lambda s: f.PowerOff(broker=aim(), for_s=s, only_if_replicated=True),
        lambda s: f.Kill(broker=aim(), for_s=s, empty_disk=True, only_if_replicated=True),
    ]
    if log_dirs > 1:
        draws.append(lambda s: f.FailLogDir(broker=aim(), for_s=s))
    return draws


def _transaction_outages() -> list[_Draw | None]:
    return [
        None,
        lambda s: f.KillInCommit(for_s=s),
        None,
        lambda s: f.Kill(broker="coordinator", for_s=s),
        None,
        lambda s: f.Kill(broker="transaction_coordinator", for_s=s),
    ]


def _minor_faults(random: Random, brokers: Sequence[int], controllers: int) -> list[_Draw]:
    draws: list[_Draw] = [
        lambda s: f.MoveLeader(),
        lambda s: f.MoveLeader(to=random.choice(brokers)),
        lambda s: f.MoveCoordinator(load_s=round(s / 2, 1)),
        lambda s: f.Slow(broker=random.choice(brokers), delay_s=random.choice((0.05, 0.2, 0.5)), for_s=s),
        lambda s: f.StaleMetadata(broker=random.choice(brokers), for_s=s),
        lambda s: f.CloseIdleConnections(broker="all", idle_s=0.3, for_s=s),
    ]
    if controllers >= 3:
        draws.append(lambda s: f.KillController(for_s=s))
    return draws


def _lost_responses(random: Random) -> list[_Draw]:
    def cut(api: str) -> _Draw:
        return lambda s: _rule(api, s, truncate=random.randint(1, _CUT_BYTES_MAX))

    return [_lost("Produce"), cut("Produce"), cut("Fetch"), _lost("OffsetCommit")]


def _lost_transaction_responses() -> list[_Draw | None]:
    return [None, _lost("EndTxn"), None, None, _lost("TxnOffsetCommit")]


def _lost(api: str) -> _Draw:
    return lambda s: _rule(api, s, lose_response=True)


def _rule(api: str, for_s: float, **action: object) -> f.Fault:
    return f.On(for_s=for_s, rule={"api": api, **action, "probability": 0.2, "times": math.inf})
