"""Tests that a migration dry run reports the expected blockers for the clusters that `blueprints.py` generates."""

import json
from random import Random

import pytest

from pykraft.common.address import HostPort
from pykraft.config.properties import Properties, properties_text
from pykraft.core.controller.releases import Release
from pykraft.core.migration.passwords import EncryptingPasswordEncoder
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum
from pykraft.toolkit.migration.orchestrator.plans.new_plan import PlanRequest, write_plan
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, parse
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.zookeeper.dump import ZnodeDump
from tests.support.profile import seeds
from tests.toolkit.migration.blueprints import (
    BROKERS,
    CONTROLLER,
    NAMED_BROKER,
    OLD_CONTROLLERS,
    STORE,
    TOPIC,
    UNCLEAN,
    Blueprint,
    Places,
    generate,
)

SEEDS = seeds(100, nightly=3_000)
LISTENERS = ("CLIENTS", "INTERNAL", "APPS")


class Planned:
    """The znodes and properties files of a generated cluster, with the files that `migration plan` writes for it."""

    def __init__(self, blueprint, directory):
        self.blueprint = blueprint
        self.places = Places(directory, "zk:2181", lambda id_, name: 9000 + 10 * id_ + LISTENERS.index(name))
        quorum = Quorum({CONTROLLER: HostPort("127.0.0.1", 9093)}, blueprint.is_dynamic_quorum)
        files = {f"b{id_}": Properties(self._text(id_)) for id_ in BROKERS}
        request = PlanRequest(zookeeper="zk:2181", hosts={CONTROLLER: "127.0.0.1"}, quorum=quorum, broker_files=files)
        directory.mkdir(exist_ok=True)
        write_plan(directory / "PLAN.toml", request, self._survey(None)[1])
        self.plan = read_plan(directory / "PLAN.toml")
        self.controller_text = (directory / self.plan.controllers.path(CONTROLLER)).read_text()
        client = self.plan.command_config
        self.client = None if client is None else parse((directory / client).read_text())

    def _text(self, id_):
        return properties_text(self.blueprint.file(id_, self.places))

    def _survey(self, controller):
        blueprint, state = self.blueprint, {"leader": 1, "leader_epoch": 0, "controller_epoch": 1, "isr": BROKERS}
        values = {
            "/cluster/id": {"id": "R0VORVJBVEVELUNMVVNURQ"},
            "/controller": {"brokerid": 1},
            "/controller_epoch": 1,
            f"/brokers/topics/{TOPIC}": {"topic_id": "T1JERVJTLVRPUElDLUlEMQ", "partitions": {"0": BROKERS}},
            f"/brokers/topics/{TOPIC}/partitions/0/state": state,
            f"/config/topics/{TOPIC}": {"config": blueprint.topic_config},
            "/config/brokers/<default>": {"config": blueprint.dynamic(None, self.places)},
        }
        if "named-broker" in blueprint.changes and not blueprint.is_repaired:
            values[NAMED_BROKER] = {"config": {}}
        for id_ in BROKERS:
            dynamic = blueprint.dynamic(id_, self.places)
            running = parse(self._text(id_)) | dynamic
            if f"{STORE}password" in dynamic:
                encoder = EncryptingPasswordEncoder(running["password.encoder.secret"], Random(id_))
                dynamic[f"{STORE}password"] = encoder.encode(dynamic[f"{STORE}password"])
            values[f"/config/brokers/{id_}"] = {"config": dynamic}
            values[f"/brokers/ids/{id_}"] = {
                "version": 5,
                "endpoints": running["listeners"].split(","),
                "listener_security_protocol_map": {name: each.name for name, each in running.protocol_map.items()},
            }
        tree = {path: ZnodeDump(json.dumps(value).encode(), 0, False) for path, value in values.items()}
        found, facts = check_zookeeper(Survey(tree=tree), controller)
        requested = blueprint.requested_session_ms or 18_000
        facts.granted_ms = {requested: blueprint.granted_ms(requested)}
        return found, facts

    def files(self, live):
        nodes = {id_: NodeProperties(Kind.BROKER, self._text(id_)) for id_ in BROKERS}
        return ClusterFiles(
            nodes | {CONTROLLER: NodeProperties(Kind.CONTROLLER, self.controller_text)}, self.plan, {}, live
        )

    def findings(self, controllers_release=None):
        found, facts = self._survey(parse(self.controller_text))
        facts.controllers_release = controllers_release
        return found + self.files(facts.live).findings(facts, self.client)

    def blockers(self, controllers_release=None):
        return {each.id for each in blockers(self.findings(controllers_release))}

    @property
    def controller(self):
        return parse(self.files(self._survey(None)[1].live).text_for(CONTROLLER, Mode.KRAFT))


@pytest.mark.integration
def test_the_dry_run_reports_exactly_the_expected_blockers_before_and_after_their_remedies(tmp_path):
    seen = set()
    for seed in SEEDS:
        blueprint = generate(seed)
        planned = Planned(blueprint, tmp_path / str(seed))
        if blueprint.hazards():
            assert planned.blockers() == blueprint.hazards(), blueprint
        planned.blueprint = blueprint.repaired()
        expected = planned.blueprint.hazards() | ({OLD_CONTROLLERS} if blueprint.has_old_controllers else set())
        assert planned.blockers(Release.from_text(blueprint.controllers_version)) == expected, blueprint
        controller = planned.controller | blueprint.dynamic(None, planned.places) | blueprint.topic_config
        assert controller.boolean(UNCLEAN) is blueprint.elects_unclean, blueprint
        assert controller.integer("broker.session.timeout.ms", 9_000) == blueprint.session_ms, blueprint
        seen |= {id_.partition(":")[0] for id_ in blueprint.hazards() | expected} or {"none"}
    assert seen == {"none", "several-log-dirs", "dynamic-differs", "dynamic-hides", "copy-fails", "controller-release"}


@pytest.mark.parametrize("place", ["file", "cluster", "each-broker", "topic"])
def test_unclean_leader_election_is_a_blocker_if_the_controllers_are_older_than_3_9(place, tmp_path):
    planned = Planned(Blueprint("3.8.1", unclean=place), tmp_path)

    def severities(release):
        return [each.severity for each in planned.findings(release) if each.id == OLD_CONTROLLERS]

    assert [severities(each) for each in (None, Release(3, 8), Release(3, 9))] == [["warning"], ["blocker"], []]


def test_controllers_cannot_be_older_than_the_brokers_protocol_version(tmp_path):
    assert Planned(Blueprint("3.9.1", unclean="file"), tmp_path).findings() == []


@pytest.mark.parametrize(
    ("requested_ms", "tick_ms", "expected"),
    [
        (90_000, 2_000, "40000"),
        (None, 500, "10000"),
        (None, 2_000, "18000"),
        (7_000, 2_000, "7000"),
        (4_000, 2_000, "6000"),
        (8_000, 5_000, "10000"),
    ],
)
def test_broker_session_timeout_ms_is_set_to_the_session_timeout_that_zookeeper_grants(
    requested_ms, tick_ms, expected, tmp_path
):
    planned = Planned(Blueprint(requested_session_ms=requested_ms, tick_ms=tick_ms), tmp_path)
    assert (parse(planned.controller_text)["broker.session.timeout.ms"], planned.findings()) == (expected, [])


def test_a_controller_inherits_the_brokers_dynamically_rotated_key_store(tmp_path):
    planned = Planned(Blueprint(protocol="SSL", changes=frozenset({"rotated-key-store"})), tmp_path)
    stores = {value for key, value in planned.controller.items() if key.endswith("keystore.location")}
    assert stores | {planned.client["ssl.keystore.location"]} == {str(tmp_path / "new.p12")}


def test_a_new_plan_reuses_the_controller_listener_name_from_the_dynamic_protocol_map(tmp_path):
    planned = Planned(Blueprint(changes=frozenset({"added-listener"})).repaired(), tmp_path)
    assert (planned.controller["controller.listener.names"], planned.findings()) == ("CONTROLLER", [])
