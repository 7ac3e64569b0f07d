"""The risks of an unfinished upgrade: nodes of different releases, and a metadata.version that was left behind.

Kafka raises metadata.version only if every registered broker and controller supports the new one, and every voter has
registered. Source: FeatureControlManager.reasonNotSupported.
"""

from collections.abc import Iterator, Mapping

from pykraft.common.wording import inflected, listed
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.toolkit.log.diagnosis.health import Moment
from pykraft.toolkit.log.diagnosis.min_isr import highest_level
from pykraft.toolkit.log.diagnosis.problems import Explanation, Problem, Subject
from pykraft.toolkit.log.diagnosis.quorum import former_controller_repair
from pykraft.toolkit.log.records.formatting import brokers_text


def release_risks(moment: Moment, voters: set[int]) -> Iterator[Problem]:
    """Yield the risks of an unfinished upgrade, such as mixed Kafka releases. `voters` is empty if unknown."""
    image = moment.image
    if FEATURE_NAME not in image.features:
        return
    controllers = {key: level for key, each in image.controllers.items() if (level := highest_level(each))}
    members = {
        moment.broker(key): level
        for key, each in image.brokers.items()
        if not each.is_migrating_zk_broker and (level := highest_level(each))
    }
    members |= {Subject(moment.undated, controller=key): controllers[key] for key in controllers if key in voters}
    if not voters and controllers:
        yield from _older_controllers(moment, controllers, min(members.values(), default=max(controllers.values())))
    if not members:
        return
    oldest, newest = min(members.values()), max(members.values())
    if oldest.release != newest.release:
        cause = f"other nodes run {newest.release}, and metadata.version cannot go beyond {oldest.text}"
        explanation = Explanation(
            "mixed-releases", f"{{is}} on Kafka {oldest.release}", cause, "Finish the rolling upgrade."
        )
        behind = [each for each, level in members.items() if level.release == oldest.release]
        for noun in ("broker", "controller"):
            if old := [each for each in behind if each.noun == noun]:
                yield explanation.of(*old)
        return
    is_due = image.metadata_version < oldest and image.metadata_version.release != oldest.release
    if is_due and all(level >= oldest for level in controllers.values()):
        yield _unfinalized_upgrade(moment, voters, oldest)


def _older_controllers(
    moment: Moment, controllers: Mapping[int, MetadataVersion], supported: MetadataVersion
) -> Iterator[Problem]:
    """Yield risks for registered controllers, voters or not, whose highest metadata.version is below `supported`."""
    repair = f"If it still runs, upgrade it. {former_controller_repair(moment.image)}"
    for own in sorted({level for level in controllers.values() if level < supported}):
        cause = f"metadata.version cannot go beyond {own.text}, although other nodes support {supported.text}"
        yield Explanation("mixed-releases", f"{{is}} registered with Kafka {own.release}", cause, repair).of(
            *(Subject(moment.undated, controller=key) for key, level in controllers.items() if level == own)
        )


def _unfinalized_upgrade(moment: Moment, voters: set[int], supported: MetadataVersion) -> Problem:
    image = moment.image
    command = f"run `kafka-features upgrade --metadata {supported.release}`."
    repair = f"Once you will not downgrade, {command}"
    if not image.controllers or not image.metadata_version.is_controller_registration_supported:
        repair = f"Once the controllers run {supported.release} too and you will not downgrade, {command}"
    elif not voters:
        registered = f"{inflected(len(image.controllers), 'controller')} {listed(sorted(image.controllers))}"
        repair = f"If the quorum has no voter but {registered}, and once you will not downgrade, {command}"
    elif unregistered := sorted(voters - image.controllers.keys()):
        repair = (
            f"Start {inflected(len(unregistered), 'voter')} {listed(unregistered)} first, or Kafka refuses an upgrade."
        )
    cause = f"the registered nodes support {supported.text}"
    if old := sorted(key for key, each in image.brokers.items() if each.is_migrating_zk_broker):
        cause = f"the nodes in KRaft mode support {supported.text}"
        repair = (
            f"Kafka refuses an upgrade while {brokers_text(old)} {'is' if len(old) == 1 else 'are'} registered in"
            " ZooKeeper mode. First move each such broker to KRaft mode, or unregister it if it is gone for good."
        )
    predicate = f"still has metadata.version {image.metadata_version.text}"
    return Explanation("unfinalized-upgrade", predicate, cause, repair).of(Subject(moment.undated))
