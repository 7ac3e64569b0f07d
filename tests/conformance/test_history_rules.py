"""pykraft passes all generated histories, and each of their cases fails when a recorded step is falsified."""

import dataclasses
from unittest.mock import patch

import pytest
from msgspec.structs import replace

import pykraft.testing
from pykraft.conformance.controller.histories import receiver
from pykraft.conformance.controller.histories.cases import GROUP
from pykraft.conformance.controller.histories.contracts import entries_of
from pykraft.conformance.controller.histories.findings import FAILOVER
from pykraft.conformance.controller.histories.judge import judge
from pykraft.conformance.controller.histories.operations import OPERATIONS, Aspect
from pykraft.conformance.controller.histories.prediction import Rejection
from pykraft.conformance.controller.histories.run import kept_across_failover
from pykraft.conformance.controller.histories.state import State, own_image, topic_configs
from pykraft.conformance.report import Verdict
from pykraft.core.controller.releases import RELEASES
from pykraft.core.image.model import DIRECTORY_LOST
from pykraft.protocol.errors import ErrorCode
from tests.conformance.history_runs import AUTHORIZER, assert_no_failure, history_results

pytestmark = pytest.mark.integration


def with_image(step, change):
    image = own_image(step.after.image, step.own, step.after.image.offset)
    change(image)
    return dataclasses.replace(step, after=State(image, step.own))


def rejects(step):
    return dataclasses.replace(step, response=Rejection(ErrorCode.UNKNOWN_SERVER_ERROR), after=step.before)


def forgets(step):
    """Lose the step's change."""
    return dataclasses.replace(step, after=step.before)


def responds_with_defaults(step):
    return dataclasses.replace(step, response=type(step.response)())


def leaves_a_config(step):
    return with_image(step, lambda image: image.configs.update({topic_configs(step.own.prefix).key: {"a": "b"}}))


def in_partitions(fields):
    """Return a falsification that gives each changed partition the `fields` for its old and its new state."""

    def falsify(step):
        def change(image):
            for (_, (name, number)), old, new in step.partition_changes:
                image.topics_by_name[name].partitions[number] = replace(new, **fields(old, new))

        return with_image(step, change)

    return falsify


BY_ASPECT = {
    Aspect.DECISION: rejects,
    Aspect.EFFECT: forgets,
    Aspect.RESTRAINT: leaves_a_config,
    Aspect.LIKE_KAFKA: leaves_a_config,
}
DEFECTS = {
    "C-GEN-01": in_partitions(lambda old, new: {"leader": new.replicas[-1]}),
    "C-GEN-02": in_partitions(lambda old, new: {"directories": (DIRECTORY_LOST,) * len(new.replicas)}),
    "C-GEN-03": in_partitions(lambda old, new: {"leader": new.replicas[-1]}),
    "C-GEN-04": in_partitions(lambda old, new: {"leader_recovery_state": 0}),
    "C-GEN-05": in_partitions(lambda old, new: {"leader": -1}),
    "C-GEN-06": in_partitions(lambda old, new: {"isr": old.isr}),
    "C-GEN-07": in_partitions(lambda old, new: {"isr": new.isr[:1]}),
    "C-GEN-08": in_partitions(lambda old, new: {"adding_replicas": (), "removing_replicas": ()}),
    "C-GEN-09": in_partitions(lambda old, new: {"adding_replicas": old.adding_replicas}),
    "C-GEN-10": in_partitions(lambda old, new: {"directories": new.directories[::-1]}),
    "C-GEN-11": in_partitions(lambda old, new: {"elr": old.elr}),
    "C-GEN-12": in_partitions(lambda old, new: {"elr": old.elr}),
    "C-GEN-13": in_partitions(lambda old, new: {"leader_epoch": old.leader_epoch}),
    **{each.case_id(aspect): BY_ASPECT[aspect] for each in OPERATIONS for aspect in each.aspects},
    "C-GEN-122": responds_with_defaults,
    "C-GEN-272": responds_with_defaults,
}
"""The falsification of a step that each case's mutant names."""


def detects_its_defect(case, judged):
    for step, prediction, verdicts in judged:
        if case.id == FAILOVER:
            return not all(each.holds for each in kept_across_failover(step.after, step.before))
        if case.id in verdicts:
            falsified = DEFECTS[case.mutant["defect"]](step)
            if judge(falsified, entries_of(falsified), prediction).get(case.id):
                return True
    return False


def resources(image):
    configs = {key: dict(each) for key, each in image.configs.items()}
    kinds = image.features, image.brokers, image.topics_by_name, configs, image.acls, image.scram, image.client_quotas
    return list(map(dict, kinds))


def test_the_default_histories_reach_every_case_and_situation_clean_up_and_can_fail_each_case():
    def recording(step, entries, prediction):
        judged.append((step, prediction, judge(step, entries, prediction)))
        return judged[-1][-1]

    judged, release = [], RELEASES[-1]
    with (
        pykraft.testing.controller(release=str(release), **AUTHORIZER) as c,
        patch.object(receiver, "judge", recording),
    ):
        before = c.read(resources)
        results = history_results(c, release=release)
        assert c.read(resources) == before
    assert_no_failure(results)
    assert {e.id: e.reason for e in results.values() if e.reason or e.verdict is not Verdict.PASS} == {
        FAILOVER: "--disruptive"
    }
    assert [case.id for case in GROUP if not detects_its_defect(case, judged)] == []


@pytest.mark.nightly
@pytest.mark.parametrize(("seed", "release"), list(enumerate(RELEASES, 1)), ids=str)
def test_pykraft_passes_the_histories_of_other_seeds_as_each_release(seed, release):
    with pykraft.testing.controller(release=str(release), **AUTHORIZER) as c:
        assert_no_failure(history_results(c, release=release, history_seed=seed, histories_fail_over=True))
