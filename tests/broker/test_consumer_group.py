"""The state machine of a consumer group, with a clock that the test moves. tests/wire compares it with Kafka."""

import math
from random import Random
from types import SimpleNamespace

import pytest

from pykraft.broker.consumer_group_settings import check_consumer_settings, group_settings
from pykraft.broker.groups.consumer import records
from pykraft.broker.groups.consumer.group import ConsumerGroup, Heartbeat, Phase
from pykraft.broker.groups.group import PREPARING, Group, GroupSettings, Join
from pykraft.broker.patterns.matching import matching
from pykraft.broker.patterns.syntax import PATTERN_INSTRUCTIONS_MAX, compile_pattern
from pykraft.config.errors import ConfigError
from pykraft.conformance.endpoint.messages import message
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.consumer_protocol_subscription import ConsumerProtocolSubscription

SESSION_S, REBALANCE_S = 45, 30
NEWEST = RELEASES[-1]


class Driver:
    """Drives a consumer group and its log. `owned` and `epochs` have each client's partitions and member epoch."""

    def __init__(self, release=NEWEST, **configs):
        configs = {"assignment_interval_ms": "0"} | configs
        settings = group_settings(release, {f"group.consumer.{k.replace('_', '.')}": v for k, v in configs.items()}, {})
        self.now_s, self.log, self.owned, self.epochs, self.image = 1.0, {}, {}, {}, MetadataImage()
        self.environment = SimpleNamespace(
            release=release,
            image=self.image,
            settings=lambda _: settings,
            classic=GroupSettings(100, 0),
            wall_time_ms=lambda: int(self.now_s * 1000),
        )
        self.group = ConsumerGroup("g", self.environment)
        self.resize("a", 4)

    def resize(self, name, size, racks=()):
        self.image.brokers = {each: SimpleNamespace(rack=each) for each in racks}
        partitions = dict.fromkeys(range(size), SimpleNamespace(replicas=racks))
        topic = TopicImage(name, name.encode() * 16, partitions)
        self.image.topics_by_name[name] = self.image.topics_by_id[topic.id] = topic
        self.group.on_topics_changed([name])

    def store(self):
        self.log |= self.group.records()
        return [each.response for each in self.group.commit()]

    def reload(self):
        [state] = records.load(each for each in self.log.items() if each[1] is not None).values()
        assert state == self.group.state
        self.group = ConsumerGroup.load("g", self.environment, state, self.now_s)

    def beat(self, member_id, *, is_lost=False, is_written=True, **fields):
        """Send a member's full heartbeat, and return the error code.

        The member adopts the returned assignment, unless the response `is_lost` or `is_written` is false.
        """
        epoch = self.epochs.get(member_id, 0)
        owned = [{"topic_id": topic, "partitions": [index]} for topic, index in self.owned.get(member_id, ())]
        known = self.group.members.get(member_id)
        fields = {"subscribed_topic_names": sorted(known.topics) if known else ["a"], "member_epoch": epoch} | fields
        request = message(
            ApiKey.CONSUMER_GROUP_HEARTBEAT,
            member_id=member_id,
            rebalance_timeout_ms=REBALANCE_S * 1000,
            topic_partitions=owned,
            **fields,
        )
        try:
            response = self.group.consumer_heartbeat(Heartbeat(request, "c", "/h", ""), self.now_s)
        except ApiError as error:
            self.group.roll_back()
            self.forget(member_id)
            return error.code
        self.store() if is_written else self.group.roll_back()
        if is_written and not is_lost and response.assignment is not None:
            self.epochs[member_id] = response.member_epoch
            self.owned[member_id] = {
                (t.topic_id, n) for t in response.assignment.topic_partitions for n in t.partitions
            }
        return E.NONE

    def forget(self, member_id):
        self.owned.pop(member_id, None)
        self.epochs.pop(member_id, None)

    def join_classic(self, member_id):
        protocols = [{"name": "range", "metadata": b"\0\0" + ConsumerProtocolSubscription(["a"]).encode(0)}]
        request = message(
            ApiKey.JOIN_GROUP,
            member_id=member_id,
            session_timeout_ms=100_000,
            rebalance_timeout_ms=10_000,
            protocol_type="consumer",
            protocols=protocols,
        )
        self.group.join(Join(request, 5, "c", "/h", "", None), self.now_s)
        return self.store()[0].generation_id

    def sync_classic(self, member_id, generation):
        self.group.sync(message(ApiKey.SYNC_GROUP, member_id=member_id, generation_id=generation), None, self.now_s)
        return self.store()[0].error_code

    def wait(self, seconds):
        """Let time pass, and return the members that are left."""
        self.now_s += seconds
        while self.group.deadline_s <= self.now_s and self.group.successor is None:
            self.group.expire(self.now_s)
            self.store()
        for member_id in self.owned.keys() - self.group.members.keys():
            self.forget(member_id)
        return list(self.group.members)


@pytest.mark.parametrize("release", [each for each in RELEASES if each.has_new_group_coordinator], ids=str)
@pytest.mark.parametrize("seed", range(4))
def test_a_partition_never_has_two_owners_and_the_group_stabilizes_after_random_faults(release, seed):
    """The random steps include lost responses, failed writes, coordinator failovers, and member and topic changes."""
    rng, driver = Random(seed), Driver(release, assignment_interval_ms=str(1000 * release.batches_assignments))
    driver.beat("m0")
    for _ in range(300):
        member_id, chance, fields = f"m{rng.randrange(5)}", rng.random(), {}
        if chance < 0.05:
            name = rng.choice("abc")
            driver.resize(name, len(getattr(driver.image.topics_by_name.get(name), "partitions", ())) + 1)
        elif chance < 0.1:
            driver.reload()
        elif chance < 0.15:
            driver.wait(rng.choice([1, 1, 20]))
        elif chance < 0.2:
            driver.forget(member_id)
            fields = {"member_epoch": -1}
        elif chance < 0.3:
            fields = {"subscribed_topic_names": rng.sample("abc", 2), "server_assignor": rng.choice([None, "range"])}
        driver.beat(member_id, is_lost=rng.random() < 0.1, is_written=rng.random() < 0.9, **fields)
        read = [each for share in driver.owned.values() for each in share]
        assert len(read) == len(set(read))
    driver.wait(SESSION_S)
    for _ in range(4):
        driver.wait(1)
        for member_id in "m0", "m1", "m2":
            assert driver.beat(member_id, subscribed_topic_names=["a", "b"]) == E.NONE
    sizes = [len(driver.image.topics_by_name[each].partitions) for each in "ab"]
    assert (driver.group.phase, sum(map(len, driver.owned.values()))) == (Phase.STABLE, sum(sizes))


def test_the_session_timeout_removes_silent_members_and_static_members_that_left_temporarily():
    driver = Driver()
    driver.beat("silent")
    driver.wait(1)
    driver.beat("static", instance_id="i")
    driver.beat("static", instance_id="i", member_epoch=-2)
    assert driver.wait(SESSION_S - 1.5) == ["silent", "static"]
    assert driver.wait(1) == ["static"]
    assert (driver.wait(1), driver.group.phase, driver.group.deadline_s) == ([], Phase.EMPTY, math.inf)


@pytest.mark.parametrize("has_new_coordinator", [False, True])
def test_a_member_that_does_not_revoke_within_its_rebalance_timeout_is_removed(has_new_coordinator):
    driver = Driver()
    driver.beat("slow")
    driver.beat("other")
    driver.beat("slow", is_lost=True)
    if has_new_coordinator:
        driver.reload()
    driver.wait(REBALANCE_S - 1)
    assert driver.beat("slow", is_lost=True) == E.NONE
    assert driver.wait(1) == ["other"]


def test_a_new_target_assignment_is_computed_only_after_the_assignment_interval():
    driver = Driver(assignment_interval_ms="1000")
    driver.beat("first")
    driver.wait(0.9)
    driver.beat("second")
    assert driver.group.phase is Phase.ASSIGNING
    driver.wait(0.2)
    driver.beat("second")
    assert [len(each) for each in driver.group.state.targets.values()] == [2, 2]


def test_the_group_uses_the_assignor_that_most_members_request():
    driver, chosen = Driver(assignors="range,uniform"), []
    for number, assignor in enumerate([None, "uniform", "range", "range"]):
        driver.beat(f"m{number}", server_assignor=assignor)
        chosen.append(driver.group.assignor)
    assert chosen == ["range", "uniform", "uniform", "range"]


@pytest.mark.parametrize(("release", "epochs"), [(Release(4, 0), 0), (Release(4, 1), 1)], ids=str)
def test_a_change_of_replica_racks_bumps_the_epoch_from_kafka_4_1(release, epochs):
    driver = Driver(release)
    driver.beat("m")
    before = driver.epochs["m"]
    driver.resize("a", 4, racks=("x",))
    driver.beat("m")
    assert driver.epochs["m"] == before + epochs


def test_a_classic_member_is_removed_if_it_does_not_sync_or_rejoin_in_time():
    driver = Driver()
    driver.beat("new")
    driver.join_classic("unsynced")
    generation = driver.join_classic("old")
    assert driver.sync_classic("old", generation) == E.NONE
    assert driver.wait(10) == ["new", "old"]
    driver.beat("new")
    for _ in range(2):
        assert driver.group.heartbeat("old", None, generation, driver.now_s) == E.REBALANCE_IN_PROGRESS
        left = driver.wait(5)
    assert left == ["new"]


@pytest.mark.parametrize(
    ("policy", "upgrades", "downgrades"),
    [("bidirectional", True, True), ("upgrade", True, False), ("DOWNGRADE", False, True), ("disabled", False, False)],
)
def test_the_migration_policy_decides_whether_a_group_may_upgrade_or_downgrade(policy, upgrades, downgrades):
    mixed = Driver()
    mixed.beat("new")
    mixed.join_classic("old")
    mixed.environment.settings = (driver := Driver(migration_policy=policy)).environment.settings
    mixed.beat("new", member_epoch=-1)
    assert (mixed.group.successor is not None) == downgrades
    if downgrades:
        assert (mixed.group.successor.state, set(mixed.log.values())) == (PREPARING, {None})
    classic = Group("g", driver.environment.classic)
    protocols = [{"name": "range", "metadata": b"\0\0" + ConsumerProtocolSubscription(["a"]).encode(0)}]
    request = message(ApiKey.JOIN_GROUP, protocol_type="consumer", protocols=protocols)
    classic.join(Join(request, 3, "c", "/h", "1", object()), 0)
    if upgrades:
        assert ConsumerGroup.succeeding(classic, driver.environment, 0).subscribed == {"a"}
    else:
        with pytest.raises(ApiError, match=r"GROUP_ID_NOT_FOUND.*migration\.policy"):
            ConsumerGroup.succeeding(classic, driver.environment, 0)


@pytest.mark.integration
def test_a_pattern_prone_to_backtracking_is_matched_in_small_steps():
    """Python's `re` module would not finish matching these patterns."""
    names = ["a" * 248 + "b"] * 20 + ["a" * 249]
    assert [each for part in matching("(a|aa)+(a*)*", names) for each in part] == names[-1:]
    assert len(list(matching("(a?){900}(a?){900}(a?){900}", names[:1]))) > 50, "even one name is matched in parts"


@pytest.mark.integration
def test_a_subscription_regex_may_have_hundreds_of_topic_names_as_alternatives():
    """librdkafka joins all patterns of a subscription into one regex with `|`."""
    tables = [f"dbserver1.inventory.customers_{number:04}" for number in range(800)]
    pattern = "|".join(f"(^{table})" for table in tables)
    assert [name for part in matching(pattern, [tables[799], "other"]) for name in part] == [tables[799]]


def test_a_subscription_regex_with_too_many_repetitions_is_rejected():
    at_the_limit = "a{1000}" * (PATTERN_INSTRUCTIONS_MAX // 1000)
    assert compile_pattern(at_the_limit)
    for pattern in at_the_limit + "a{100}", r"\pL{1000}" * 100:
        with pytest.raises(ApiError, match="INVALID_REGULAR_EXPRESSION"):
            compile_pattern(pattern)


@pytest.mark.parametrize(
    ("release", "key", "value"),
    [
        ("3.9", "group.consumer.max.size", "5"),
        ("3.9", "group.coordinator.rebalance.protocols", "classic,consumer"),
        ("4.2", "group.consumer.assignment.interval.ms", "0"),
        ("4.4", "group.consumer.assignment.interval.ms", "soon"),
        ("4.4", "group.consumer.session.timeout.ms", "6000"),
        ("4.4", "group.consumer.max.size", "0"),
        ("4.4", "group.consumer.assignors", "com.example.Mine"),
        ("4.4", "group.consumer.migration.policy", "sideways"),
        ("4.4", "group.coordinator.rebalance.protocols", "consumer"),
    ],
)
def test_an_unsupported_consumer_group_setting_raises_config_error(release, key, value):
    with pytest.raises(ConfigError, match=key):
        check_consumer_settings(Release.from_text(release), {key: value})
