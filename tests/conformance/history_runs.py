"""Runs the generated histories of the controller suite against pykraft."""

from functools import partial
from unittest.mock import patch

import trio

from pykraft.conformance.case import Option
from pykraft.conformance.controller.histories import receiver
from pykraft.conformance.controller.histories import run as scheduling
from pykraft.conformance.controller.histories.cases import GROUP
from pykraft.conformance.controller.histories.generator.openings import OPENINGS
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict, is_inconclusive
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.testing.controllers.handle import group_of

AUTHORIZER = {
    "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow_everyone_if_no_acl_found": True,
}


def only_histories(*names):
    """Return a context in which a run plays only the named histories, or all if none is named."""
    return patch.object(scheduling, "OPENINGS", {name: OPENINGS[name] for name in names or OPENINGS})


def history_results(controller, *names, release=None, **options):
    """Run C-GEN with the named histories, and return the results by id. `options` are fields of Settings."""

    async def run_group():
        fields = {"addresses": [controller.address], "timeout_s": 30, "quiet_s": 0.01} | options
        fields["restart"] = partial(trio.to_thread.run_sync, controller.restart)
        settings = Settings(cluster_id=controller.cluster_id, release=release, **fields)
        selection = Selection(release=release, allowed=[Option.DISRUPTIVE] * settings.histories_fail_over)
        return await run([GROUP], await Controller.find(settings), selection)

    def end_sessions():
        for broker in controller.read(lambda image: list(image.brokers.values())):
            group_of(controller).free_broker_id(broker.id, broker.epoch)

    async def outwait_session(self, broker_id):
        """End the fenced brokers' sessions at once, since those of a test's controller are too long to wait for."""
        if self._session_waits == receiver.SESSION_WAITS_MAX:
            return False
        self._session_waits += 1
        await trio.to_thread.run_sync(end_sessions)
        return True

    with only_histories(*names), patch.object(receiver.JudgingReceiver, "outwait_session", outwait_session):
        return {each.id: each for each in trio.run(run_group)}


def failed_ids(results):
    return {each.id for each in results.values() if each.verdict not in (Verdict.PASS, Verdict.SKIP)}


def assert_no_failure(results):
    lines = [line for case_id in sorted(failed_ids(results))[:5] for line in details(results[case_id], "")]
    assert not lines, "\n".join(lines)
    assert results["C-GEN-132"].verdict is Verdict.PASS or is_inconclusive(results["C-GEN-132"])
