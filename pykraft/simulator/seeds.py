"""Plays many seeds of a scenario on all cores."""

from __future__ import annotations

import logging
import multiprocessing
import os
import signal
from collections.abc import Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from pykraft.simulator.simulation import Simulation, SimulationError
from pykraft.simulator.trace import lines

if TYPE_CHECKING:
    from pykraft.simulator.replication.simulation import ReplicationSimulation
    from pykraft.simulator.transactions.simulation import TransactionSimulation

SEEDS_AT_ONCE: Final = 8
SCENARIOS: Final = ("quorum", "migration", "replication", "transactions", "backups")


class Outcome(NamedTuple):
    """How a seed ended: `failure` is the invariant that was broken, None when all held; `trace` what came before."""

    seed: int
    failure: str | None = None
    trace: Sequence[str] = ()


def simulation(scenario: str, seed: int) -> Simulation | ReplicationSimulation | TransactionSimulation:
    """The story that a seed tells in one of SCENARIOS."""
    if scenario == "quorum":
        return Simulation(seed)
    if scenario == "replication":
        from pykraft.simulator.replication.simulation import ReplicationSimulation

        return ReplicationSimulation(seed)
    if scenario == "transactions":
        from pykraft.simulator.transactions.simulation import TransactionSimulation

        return TransactionSimulation(seed)
    if scenario == "backups":
        from pykraft.simulator.backups import BackupSimulation

        return BackupSimulation(seed)
    from pykraft.simulator.migration import MigrationSimulation  # it takes much of a server

    return MigrationSimulation(seed)


def play(scenario: str, seed: int) -> Outcome:
    """Play one seed."""
    logging.getLogger("pykraft").addHandler(logging.NullHandler())  # Otherwise Python prints the warnings of servers.
    try:
        simulation(scenario, seed).run()
    except SimulationError as error:
        return Outcome(seed, error.reason, lines(error.notes))
    return Outcome(seed)


def play_all(scenario: str, seeds: Sequence[int]) -> Iterator[Outcome]:
    """Play them side by side; the outcomes come as the seeds end."""
    processes = min(len(seeds), os.cpu_count() or 1)
    if processes == 1:
        yield from map(partial(play, scenario), seeds)
        return
    with multiprocessing.get_context("spawn").Pool(processes, signal.signal, (signal.SIGINT, signal.SIG_IGN)) as pool:
        yield from pool.imap_unordered(partial(play, scenario), seeds, SEEDS_AT_ONCE)
