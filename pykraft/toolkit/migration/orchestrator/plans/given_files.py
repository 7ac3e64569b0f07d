"""Assigns the files that an operator gives `migration plan` to the nodes, and decides how the plan keeps them. Pure.

Before a migration these are the brokers' files. During a migration by hand a broker has two, its present file and the
saved one, and the controllers have files too. No file is then generated or guessed, because a rollback restarts the
brokers with the controllers' listener and login. The plan's `fetch` brings each present file that was not given.
"""

from collections.abc import Collection, Mapping
from pathlib import Path

from pykraft.common.wording import some
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.orchestrator.plans.first_plan import BROKER_FILE, CONTROLLER_FILE, match_brokers
from pykraft.toolkit.migration.orchestrator.plans.node_properties import BEFORE_MIGRATION, Mode, mode_of
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster


class GivenFiles:
    """The nodes' files by name. `backups` and `moved` are those of `PlanRequest`. Raises PlanError.

    `brokers` maps broker ids to names, and `originals` has each broker's settings for ZooKeeper mode by name.
    """

    def __init__(
        self,
        files: Mapping[str, Properties],
        backups: Mapping[str, Properties],
        voters: Collection[int],
        moved: Collection[int] | None,
        facts: SurveyedCluster,
    ) -> None:
        self._files, self._voters, self._moved = files, voters, moved or ()
        self._controllers: dict[int, str] = {}
        self._backups: dict[str, Properties] = {}
        self.originals: dict[str, KafkaConfig] = {}
        present = {}
        for name, file in files.items():
            if name.endswith(BEFORE_MIGRATION) and name.removesuffix(BEFORE_MIGRATION) in files:
                continue  # A shell pattern has matched both files of a broker.
            config = KafkaConfig.of_other_machine(file)
            try:
                if "process.roles" not in config.unknown and "controller" in config.process_roles:
                    self._add_controller(name, config)
                else:
                    present[name] = config
                    self._add_broker(name, config, backups.get(name))
            except ConfigError as error:
                raise PlanError(f"{name}: {error}") from error
        self.brokers = match_brokers(present, facts, moved) if files or moved else {}
        has_present_files = bool(self._backups or self._controllers)
        if moved is not None and not has_present_files:
            # These may all be saved files: not every broker in migration mode can be asked, or tells its mode.
            self._moved = self.brokers.keys()
        self.has_begun = bool(self._moved) or has_present_files

    def _add_controller(self, name: str, config: KafkaConfig) -> None:
        if (node_id := config.node_id) is None or node_id not in self._voters:
            raise PlanError(f"{name} is the file of a controller whose node.id is not in --voters")
        if (other := self._controllers.setdefault(node_id, name)) != name:
            raise PlanError(f"{other} and {name} are both files of controller {node_id}: give one for each controller")

    def _add_broker(self, name: str, config: KafkaConfig, backup: Properties | None) -> None:
        if (mode := mode_of(config)) is not Mode.ZOOKEEPER:
            if backup is None or mode_of(config := KafkaConfig.of_other_machine(backup)) is not Mode.ZOOKEEPER:
                raise PlanError(
                    f"{name} is the file of a broker in {mode.label} mode: save that broker's settings for ZooKeeper"
                    f" mode as {name}{BEFORE_MIGRATION}"
                )
            self._backups[name] = backup
        self.originals[name] = config

    def copies(self, directory: Path) -> dict[Path, tuple[str, bytes]]:
        """Return the name and the content of the source of each file that a plan in `directory` needs."""
        found = {
            directory / CONTROLLER_FILE.format(id=node_id): (name, bytes(self._files[name]))
            for node_id, name in self._controllers.items()
        }
        for node_id, name in self.brokers.items():
            copy = directory / BROKER_FILE.format(id=node_id)
            backup = copy.with_name(copy.name + BEFORE_MIGRATION)
            if name in self._backups:
                found[backup] = name + BEFORE_MIGRATION, bytes(self._backups[name])
            found[backup if node_id in self._without_present_file else copy] = name, bytes(self._files[name])
        return found

    @property
    def _without_present_file(self) -> list[int]:
        """The brokers that may have left ZooKeeper mode, and of which only the saved file was given."""
        return [id_ for id_, name in self.brokers.items() if id_ in self._moved and name not in self._backups]

    def notes(self) -> list[str]:
        """Return what the operator has to know about a plan for a migration that has begun."""
        notes = [
            "The migration has begun, so no file was generated. Add `command_config` if the nodes need a login.",
            "If /migration is only left from a finished rollback, delete that znode and write the plan again.",
        ]
        lacking = {"broker": self._without_present_file, "controller": sorted({*self._voters} - {*self._controllers})}
        notes += (
            f"The plan's `fetch` will copy the present file of {kind} {some(ids)}. If it cannot, put that file at"
            f" {BROKER_FILE if kind == 'broker' else CONTROLLER_FILE}."
            for kind, ids in lacking.items()
            if ids
        )
        return notes
