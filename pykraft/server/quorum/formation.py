"""Decides which quorum a starting node belongs to: the one in its log, a new one, or that of its bootstrap servers.

Source: StorageTool.scala and metadata/.../storage/Formatter.java (3.9), for `--standalone` and `--initial-controllers`.
"""

import logging
from collections.abc import Iterable
from enum import Enum, auto
from random import Random
from typing import Final

import msgspec
import trio

from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, VOTERS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.core.raft.config import RECOVER_QUORUM
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.server.quorum.own_address import first_other_server
from pykraft.server.quorum.recorded_quorum import recorded_voters
from pykraft.server.settings import NodeSettings
from pykraft.server.storage import Storage, StorageError, open_storage

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_S: Final = 2.0
"""How long --force-standalone waits to see whether another voter is still running."""


class Origin(Enum):
    """The source from which a starting node takes its voter set."""

    LOG = auto()
    CONFIGURED = auto()
    """A static quorum (kraft.version 0): the voters are controller.quorum.voters, or else this node alone."""
    ALONE = auto()
    """This node writes a voter set with only itself."""
    INITIAL = auto()
    """The first leader writes the voters of --initial-controllers."""
    LEADER = auto()
    """This node learns the voters from a leader that it finds through the bootstrap servers."""


class Membership(msgspec.Struct, frozen=True):
    """The open data directory of a node, the origin of its voters, and the voter sets in its log."""

    storage: Storage
    origin: Origin
    in_log: tuple[RecordedVoters, ...]
    initial: VoterSet

    def voter_sets(self, own: VoterNode) -> tuple[RecordedVoters, ...]:
        """Return the voter sets in the log, followed by a new set from the startup options, if there is one.

        The new set is not in the log yet. It has either this node (`own`) alone, or the --initial-controllers.
        """
        unwritten = {Origin.ALONE: VoterSet([own]), Origin.INITIAL: self.initial}.get(self.origin)
        return self.in_log if unwritten is None else (*self.in_log, RecordedVoters(-1, unwritten))


async def open_membership(
    config: ControllerConfig, settings: NodeSettings, cluster_id: str | None, rng: Random
) -> Membership:
    """Open the data directory, formatting it if it is new, and decide where this node's voter set comes from.

    A new directory stays unformatted if the startup options are rejected. Raises ConfigError, StorageError, LogError,
    ProtocolError, OSError.
    """
    directory, listener = settings.data_directory, config.controller_listener_names[0]
    initial = VoterSet(
        VoterNode(ReplicaKey(each.id, each.directory_id), {listener: each.address})
        for each in settings.formation.initial_controllers
    )
    directory_id = _check_options(config, settings, initial)
    origin = (
        None if read_meta_properties(directory) else await _origin_of_empty_log(config, settings, is_formatted=False)
    )
    is_alone = origin is not Origin.LEADER and len(initial) <= 1 and len(config.voter_ids) == 1
    storage = open_storage(
        directory,
        config,
        cluster_id,
        rng,
        truncate_damaged=settings.truncate_damaged,
        is_alone=is_alone,
        directory_id=directory_id,
    )
    try:
        in_log = recorded_voters(storage.log, config.release)
        if in_log:
            origin = await _origin_of_recorded(config, settings, storage, in_log[-1].voters)
        elif storage.log.end_offset > 0:
            origin = _origin_of_static_log(config, settings, storage.log)
        else:
            _check_empty_log(config, settings, storage, directory_id)
            is_formatted = storage.log.latest_snapshot is not None or exists(directory / BOOTSTRAP_NAME)
            if origin is None or is_formatted:
                origin = await _origin_of_empty_log(config, settings, is_formatted=is_formatted)
    except BaseException:
        storage.log.close()
        raise
    return Membership(storage, origin, in_log, initial)


def _check_options(config: ControllerConfig, settings: NodeSettings, initial: VoterSet) -> Uuid | None:
    """Return the directory id that --initial-controllers gives this node. Raises ConfigError."""
    formation = settings.formation
    if config.controller_quorum_voters and (formation.standalone or formation.must_join or initial):
        raise ConfigError(
            f"{VOTERS} makes the quorum static, whereas --standalone, --initial-controllers and --join are for a"
            f" dynamic one: remove the setting, or give its addresses as {BOOTSTRAP_SERVERS}"
        )
    if not initial:
        return None
    own = initial.get(config.node_id)
    if own is None:
        raise ConfigError(f"node {config.node_id} is not among the initial controllers: add it, or give --join")
    return own.key.directory_id


async def _origin_of_empty_log(config: ControllerConfig, settings: NodeSettings, *, is_formatted: bool) -> Origin:
    """Decide where the voters come from if the log has neither records nor voters.

    Raises StorageError. `is_formatted` says whether kafka-storage formatted the directory.
    """
    formation, directory = settings.formation, settings.data_directory
    if formation.force_standalone:
        raise StorageError(f"--force-standalone continues a cluster, but {directory} has no log: check --data")
    if formation.initial_controllers:
        return Origin.INITIAL
    if not config.has_dynamic_quorum:
        is_dynamic = config.leaves_quorum_open and (formation.standalone or not is_formatted)
        return Origin.ALONE if is_dynamic else Origin.CONFIGURED
    if formation.standalone:
        return Origin.ALONE
    if config.joins_quorum and settings.port == 0:
        return Origin.LEADER
    other = await first_other_server([HostPort(*each) for each in config.bootstrap_addresses], settings)
    if other is None and (is_formatted or formation.must_join):
        reason = f"{directory} was formatted without initial controllers" if is_formatted else "--join was given"
        raise StorageError(
            f"{reason}, but {BOOTSTRAP_SERVERS} names only this node, so there is no quorum to join: name a running"
            " controller, or give --standalone to begin a new cluster"
        )
    if other is None:
        return Origin.ALONE
    if config.joins_quorum or is_formatted:
        return Origin.LEADER
    raise StorageError(
        f"{directory} is new, and {BOOTSTRAP_SERVERS} names {other}, which is not known to be this node. A node that"
        " began a cluster now could begin a second one. Give --standalone to the one controller that begins the"
        " cluster, and --join HOST:PORT (or controller.quorum.auto.join.enable=true) to the others. Or give all of"
        " them the same --initial-controllers, or the same --voters for a static quorum"
    )


def _check_empty_log(
    config: ControllerConfig, settings: NodeSettings, storage: Storage, directory_id: Uuid | None
) -> None:
    """Raise StorageError if the options conflict with the directory id or quorum state left by an earlier start."""
    directory = settings.data_directory
    if directory_id not in (None, storage.directory_id):
        raise StorageError(
            f"{directory} has directory.id {uuid_to_text(storage.directory_id)}: give that id for node"
            f" {config.node_id} in the initial controllers, or give an empty directory"
        )
    state = read_quorum_state(storage.log.directory)
    has_waited = state is not None and not state.current_voters and state.leader_id != config.node_id
    names_quorum = config.controller_quorum_voters or config.has_dynamic_quorum or settings.formation.standalone
    if has_waited and not names_quorum:
        raise StorageError(
            f"{directory} was waiting for other controllers, and has no log yet: give --join or --initial-controllers"
            " again, or --standalone to begin a new cluster"
        )


def _origin_of_static_log(config: ControllerConfig, settings: NodeSettings, opened: MetadataLog) -> Origin:
    """Decide where the voters come from for a log at kraft.version 0. Raises StorageError."""
    static = f"the log in {opened.directory} is at kraft.version 0, whose voters are configured"
    if settings.formation.force_standalone:
        raise StorageError(f"{static}. If a majority of the voters is lost for good, {RECOVER_QUORUM}")
    if config.joins_quorum:
        return Origin.LEADER
    if config.has_dynamic_quorum:
        raise StorageError(f"{static}: give {VOTERS}, here and at the brokers, instead of {BOOTSTRAP_SERVERS}")
    return Origin.CONFIGURED


async def _origin_of_recorded(
    config: ControllerConfig, settings: NodeSettings, storage: Storage, voters: VoterSet
) -> Origin:
    """Decide whether to keep the log's `voters`, or to drop the others for --force-standalone. Raises StorageError."""
    formation, own = settings.formation, ReplicaKey(config.node_id, storage.directory_id)
    others = {voter.key.id: voter for voter in voters if voter.key != own}
    forces = formation.force_standalone and bool(others)
    if config.controller_quorum_voters:
        _check_configured_voters(config, settings, VoterSet([VoterNode(own)]) if forces else voters)
    if not forces:
        if formation.standalone and others:
            log.warning("--standalone is only for a new data directory: the voters stay %s", _ids(voters.ids))
        return Origin.LOG
    for node_id, voter in others.items():
        if (address := await _listening_at(voter)) is not None:
            raise StorageError(
                f"--force-standalone would split the cluster: voter {node_id} is running at {address}. Start without"
                f" the option. If a majority is lost for good, {RECOVER_QUORUM}"
            )
    log.warning(
        "--force-standalone: removing voters %s. Changes after offset %d that only they had are lost. Never start them"
        " again with their data directories, and leave the option out from now on. Unlike `pykraft log recover`, the"
        " option does not protect the brokers' messages from the lost changes.",
        _ids(others),
        storage.log.end_offset - 1,
    )
    return Origin.ALONE


def _check_configured_voters(config: ControllerConfig, settings: NodeSettings, voters: VoterSet) -> None:
    """Compare the configured voters with the log's.

    A mismatch in --voters raises StorageError. One in a properties file only logs a warning, since Kafka starts with
    such a file.
    """
    if set(config.voter_ids) != set(voters.ids):
        mismatch = f"names {_ids(config.voter_ids)}, but the voters in the log are {_ids(voters.ids)}"
        if settings.formation.must_match_voters:
            raise StorageError(
                f"--voters {mismatch}. Leave --voters out; add voters with --join, and remove them with"
                f" kafka-metadata-quorum.sh. If a majority is lost for good, {RECOVER_QUORUM}"
            )
        log.warning(
            "%s %s. As in Kafka the log decides, and the setting only helps to find the leader", VOTERS, mismatch
        )
        return
    for configured_voter in config.controller_quorum_voters:
        voter = voters.get(configured_voter.id)
        if (
            configured_voter.id != config.node_id
            and voter is not None
            and (configured_voter.host, configured_voter.port) not in voter.endpoints.values()
        ):
            log.warning(
                "%s has voter %d at %s, but the log has it at %s. Elections use the address in the log; the configured"
                " one only helps to find the leader",
                VOTERS,
                configured_voter.id,
                HostPort(configured_voter.host, configured_voter.port),
                ", ".join(str(HostPort(*address)) for address in voter.endpoints.values()),
            )


async def _listening_at(voter: VoterNode) -> HostPort | None:
    """Return an address of a voter that accepts a connection, if any."""
    for host, port in voter.endpoints.values():
        with trio.move_on_after(CONNECT_TIMEOUT_S):
            try:
                stream = await trio.open_tcp_stream(host, port)
            except OSError:
                continue
            stream.socket.close()
            return HostPort(host, port)
    return None


def _ids(node_ids: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(node_ids)))
