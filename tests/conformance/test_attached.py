"""The broker suite in attach mode, where it prompts the user to start and stop the broker."""

import subprocess
import sys
from pathlib import Path

import pytest
import trio

from pykraft.conformance.broker import groups
from pykraft.conformance.broker.process import AttachedProcess
from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, run
from tests.conformance.broker_runs import RELEASE


class Person:
    """A simulated user who starts, terminates or kills the broker as each prompt says."""

    def __init__(self) -> None:
        self.brokers: list[subprocess.Popen[bytes]] = []

    def hear(self, text: str) -> None:
        if text.startswith("start"):
            program = str(Path(__file__).with_name("broker_process.py"))
            self.brokers.append(subprocess.Popen([sys.executable, program, text.rpartition(" ")[2]]))
        elif "SIGTERM" in text:
            self.brokers[-1].terminate()
        elif "SIGKILL" in text:
            self.brokers[-1].kill()

    async def confirm(self) -> None:
        await trio.to_thread.run_sync(self.brokers[-1].wait)


@pytest.mark.integration
async def test_the_suite_can_test_a_broker_that_the_user_starts_manually_when_prompted(tmp_path: Path) -> None:
    person = Person()
    settings = Settings(AttachedProcess(person.hear, person.confirm), tmp_path, RELEASE)
    async with Broker.started(settings) as broker:
        chosen = ["B-REG-01", "B-REG-08", "B-HB-03", "B-CON-01", "B-SHD-03"]
        results = await run(groups(), broker, Selection(run=chosen, release=RELEASE))
    assert {each.id: each.verdict for each in results} == dict.fromkeys(chosen, Verdict.PASS) | {
        "B-REG-08": Verdict.SKIP
    }
    assert len(person.brokers) == 3
    assert all(each.returncode is not None for each in person.brokers)
