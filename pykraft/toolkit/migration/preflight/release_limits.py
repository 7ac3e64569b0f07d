"""Lists the features that older Kafka releases mishandle in a migration, and checks a cluster for them. Pure.

A controller still reports a setting that it ignores, so comparing the cluster's behaviour cannot detect this.
`pykraft.core.controller.releases` cites the Kafka source for each entry.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.client_entities import SCRAM_CODES, entity_path
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.setting_readers import UNCLEAN_ELECTION, meaning
from pykraft.zookeeper import paths

MUTATION_RATE: Final = "controller_mutation_rate"
ASSUMED_OLDEST: Final = Release(3, 6)
"""The release assumed if the real one is unknown: the first whose migration is meant for production."""


class Limit(NamedTuple):
    """A feature that older Kafka releases mishandle in a migration.

    `is_handled` tests a release, `users` lists the parts of a cluster that use the feature, and `effect` says what
    older releases do.
    """

    name: str
    is_handled: Callable[[Release], bool]
    users: Callable[[SurveyedCluster, Mapping[str, KafkaConfig]], Sequence[str]]
    effect: str
    patch: int = 0
    """The minimum patch version that brokers of the release `since` need, such as 1 for 3.6.1."""

    @property
    def since(self) -> Release:
        """The oldest release that handles the feature."""
        return next(filter(self.is_handled, RELEASES))


def _unclean(facts: SurveyedCluster, brokers: Mapping[str, KafkaConfig]) -> list[str]:
    defaults = [config.written for config in brokers.values()] or facts.broker_configs.values()
    is_default = any(meaning(UNCLEAN_ELECTION, each.get(UNCLEAN_ELECTION)) is not False for each in defaults)
    topics = [f"topic {name}" for name in sorted(facts.unclean_topics)]
    return ["the brokers' default", *topics] if is_default else topics


def _mutation_quotas(facts: SurveyedCluster, _: object) -> list[str]:
    return sorted(path for path, keys in facts.client_entities.items() if MUTATION_RATE in keys)


def _quotas(facts: SurveyedCluster, _: object) -> list[str]:
    return sorted(path for path, keys in facts.client_entities.items() if set(keys) - SCRAM_CODES.keys())


def _escaped_names(facts: SurveyedCluster, _: object) -> list[str]:
    return sorted(path for path in facts.client_entities if "%" in path or paths.DEFAULT_ENTITY in path)


IGNORED: Final = (
    Limit(
        UNCLEAN_ELECTION,
        lambda release: release.elects_unclean_leaders,
        _unclean,
        "ignore it: a partition stays offline until a replica of its ISR returns",
    ),
    Limit(MUTATION_RATE, lambda release: release.has_mutation_quotas, _mutation_quotas, "do not enforce it"),
)
"""The settings that older Kafka controllers report in DescribeConfigs but ignore. pykraft's controller ignores them too
when it imitates such a release.
"""

MISCOPIED: Final = (
    Limit(
        "acls",
        lambda release: release.migrates_access_settings,
        lambda facts, _: [paths.ACLS_LITERAL] if facts.has_acls else [],
        "do not copy ACLs",
    ),
    Limit(
        "secrets",
        lambda release: release.migrates_access_settings,
        lambda facts, _: facts.secrets,
        "copy secrets encrypted, so that KRaft brokers cannot use them",
    ),
    Limit("quotas", lambda release: release.migrates_access_settings, _quotas, "copy quotas under a wrong entity type"),
    Limit(
        "entity-names",
        lambda release: release.migrates_entity_names,
        _escaped_names,
        "copy default entities and names with special characters under wrong names",
    ),
    Limit(
        "producer-ids",
        lambda release: not release.migrates_producer_ids_in_use,
        lambda facts, _: [paths.PRODUCER_ID_BLOCK] if facts.has_producer_ids else [],
        "give out producer ids again that are in use, so that brokers drop messages as duplicates; 3.5.2 does not",
    ),
    Limit(
        "pending-deletions",
        lambda release: release.skips_pending_deletions,
        lambda facts, _: facts.deleted_topics,
        "copy topics that are marked for deletion, which then stay",
    ),
)
"""The kinds of metadata that older Kafka controllers copy incorrectly from ZooKeeper.

pykraft's controller copies them correctly, whichever release it imitates.
"""

OF_BROKERS: Final = (
    Limit(
        "second-attempt",
        lambda release: release.deletes_metadata_log_for_migration,
        lambda _, brokers: list(brokers),
        "keep the metadata log of a migration that was rolled back: before another attempt, delete"
        " __cluster_metadata-0 in each broker's log directory, while that broker is stopped",
        patch=1,
    ),
    Limit(
        "log.dirs",
        lambda release: release.supports_several_log_dirs,
        lambda _, brokers: [name for name, each in brokers.items() if "," in each.known.get("log.dirs", "")],
        "support several log directories in KRaft mode only as early access",
    ),
)
"""The migration features that brokers of older Kafka releases do not handle."""


def check_releases(
    facts: SurveyedCluster, brokers: Mapping[str, KafkaConfig], oldest: Release | None
) -> Iterator[Finding]:
    """Yield a finding for each feature of the cluster that its nodes may be too old for.

    `oldest` is the release of the brokers' inter.broker.protocol.version, which no node can be older than. A setting
    that the running controllers ignore is a blocker.
    """
    seen = facts.controllers_release
    for limit in (*IGNORED, *MISCOPIED):
        if limit.is_handled(seen or oldest or ASSUMED_OLDEST) or not (users := limit.users(facts, brokers)):
            continue
        problem = f"is in use ({some(users)}), and Kafka's controllers before {limit.since} {limit.effect}"
        remedy = f"run controllers of {limit.since} or later; they also serve older brokers"
        if seen is not None:
            problem += f". The controllers run {seen}"
        report = blocker if seen is not None and limit in IGNORED else warning
        yield report(Code.CONTROLLER_RELEASE, limit.name, problem, remedy)
    for limit in OF_BROKERS:
        # The inter.broker.protocol.version does not show the patch release, which may therefore be 0.
        may_be_too_old = oldest is not None and (oldest, 0) < (limit.since, limit.patch)
        if may_be_too_old and limit.users(facts, brokers):
            needed = f"{limit.since}.{limit.patch}" if limit.patch else str(limit.since)
            problem = f"matters if the brokers are older than {needed}, which {limit.effect}"
            yield warning(Code.BROKER_RELEASE, limit.name, problem, f"upgrade the brokers to {needed} or later first")


def in_image(image: MetadataImage, controllers_release: Release) -> SurveyedCluster:
    """Extract from an image the unclean election settings and mutation quotas, which older controllers ignore."""
    values = {name: image.topic_configs(name).get(UNCLEAN_ELECTION) for name in image.topics_by_name}
    return SurveyedCluster(
        unclean_topics=[name for name, value in values.items() if meaning(UNCLEAN_ELECTION, value) is True],
        client_entities={
            entity_path(entity) or str(entity): [MUTATION_RATE]
            for entity, quotas in image.client_quotas.items()
            if MUTATION_RATE in quotas
        },
        controllers_release=controllers_release,
    )
