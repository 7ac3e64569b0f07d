"""Runs a simulation with many seeds, in parallel on all cores."""

import logging
import multiprocessing
import os
import signal
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final, NamedTuple

from pykraft.simulator.simulation import Simulation, SimulationError
from pykraft.simulator.trace import lines
lazy from pykraft.simulator.backups import BackupSimulation
lazy from pykraft.simulator.migration import MigrationSimulation
lazy from pykraft.simulator.replication.simulation import ReplicationSimulation
lazy from pykraft.simulator.transactions.simulation import TransactionSimulation

SEEDS_AT_ONCE: Final = 8
SCENARIOS: Final = ("quorum", "migration", "replication", "transactions", "backups")


class Outcome(NamedTuple):
    """The result of one seed. `failure` names the violated invariant, if any, and `trace` has the preceding events."""

    seed: int
    failure: str | None = None
    trace: Sequence[str] = ()


def simulation(scenario: str, seed: int) -> Simulation | ReplicationSimulation | TransactionSimulation:
    """Create the simulation of one of the SCENARIOS for a seed."""
    if scenario == "quorum":
        return Simulation(seed)
    if scenario == "replication":
        return ReplicationSimulation(seed)
    if scenario == "transactions":
        return TransactionSimulation(seed)
    if scenario == "backups":
        return BackupSimulation(seed)
    return MigrationSimulation(seed)


def play(scenario: str, seed: int) -> Outcome:
    """Run a scenario's simulation with one seed, and return the outcome."""
    logging.getLogger("pykraft").addHandler(logging.NullHandler())  # Otherwise Python prints the warnings of servers.
    try:
        simulation(scenario, seed).run()
    except SimulationError as error:
        return Outcome(seed, error.reason, lines(error.notes))
    return Outcome(seed)


def play_all(scenario: str, seeds: Sequence[int]) -> Iterator[Outcome]:
    """Run the seeds in parallel processes, and yield the outcomes as they finish."""
    processes = min(len(seeds), os.cpu_count() or 1)
    if processes == 1:
        yield from map(partial(play, scenario), seeds)
        return
    with multiprocessing.get_context("spawn").Pool(processes, signal.signal, (signal.SIGINT, signal.SIG_IGN)) as pool:
        yield from pool.imap_unordered(partial(play, scenario), seeds, SEEDS_AT_ONCE)
