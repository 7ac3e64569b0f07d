"""An agent whose report has a low revision holds up the migration until it is upgraded."""

import pytest
from msgspec.structs import replace

from pykraft.common.polling import async_poll
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.toolkit.migration.orchestrator import agents
from pykraft.toolkit.migration.orchestrator.coordination import znodes
from pykraft.toolkit.migration.orchestrator.coordination.lock import read_state, update_state
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from tests.toolkit.migration.dual_write import DEADLINE_S
from tests.toolkit.migration.orchestrator.running_agents import poll_quickly, with_agents

pytestmark = pytest.mark.integration

DEMAND = "the agent of node 3000 is too old: upgrade pykraft there"


class Site:
    """The nodes of a cluster in dual write. The controller's agent reports `revision`."""

    def __init__(self, nodes):
        self.nodes, self.revision = nodes, znodes.REVISION - 1
        nodes.restarts.clear()

    def encode(self, content, encode=znodes.encode):
        is_controller = isinstance(content, znodes.AgentReport) and content.settings.kind is Kind.CONTROLLER
        return encode(replace(content, revision=self.revision) if is_controller else content)

    async def has_reported(self):
        report = self.nodes.zookeeper.tree.nodes.get(znodes.report_path(3000))
        return report is not None and znodes.decode("", report.data, znodes.AgentReport).revision == self.revision

    async def state(self, **changes):
        async with connected(self.nodes.zookeeper) as port:
            if changes:  # Each write makes the leading agent begin its step again.
                await update_state(port, **changes)
            return await read_state(port)


@pytest.fixture
def site(migrated, monkeypatch):
    poll_quickly(monkeypatch)
    site = Site(migrated("dual-write")._stages.nodes)
    monkeypatch.setattr(znodes, "encode", site.encode)
    return site


@pytest.mark.parametrize("goal", ["kraft-brokers", "back"])
def test_an_outdated_agent_is_named_before_a_goal_is_set_and_the_goal_is_reached_after_its_upgrade(site, goal):
    async def use(set_goal):
        assert await async_poll(site.has_reported, DEADLINE_S)
        lines = []
        assert (await set_goal(reporter=lines.append, scope="each")).outcome == "refused"
        assert [DEMAND in line for line in lines] == [True]
        assert ((await site.state()).goal, site.nodes.restarts) == ("", {})
        site.revision += 1
        assert await async_poll(site.has_reported, DEADLINE_S)
        assert (await set_goal(timeout_s=DEADLINE_S)).reached

    with_agents(site.nodes, use, goal)


@pytest.mark.parametrize(
    ("stored", "goal", "is_cancelled"),
    [("finalized", "back", True), ("back", "back", False), ("finalized", "kraft-brokers", False)],
)
def test_a_refusal_cancels_a_stored_goal_only_if_a_rollback_should_replace_it(site, stored, goal, is_cancelled):
    async def use(set_goal):
        assert await async_poll(site.has_reported, DEADLINE_S)
        await site.state(goal=stored)
        assert (await set_goal()).outcome == "refused"
        state = await site.state()
        assert (state.goal, state.reached) == (("back", "back") if is_cancelled else (stored, ""))

    with_agents(site.nodes, use, goal)


def test_the_leading_agent_waits_with_a_stored_goal_until_an_outdated_agent_is_upgraded(site, monkeypatch):
    lines = []

    def run_agent(cluster, own, _, run_agent=agents.run_agent):
        return run_agent(cluster, own, lines.append)

    async def is_waiting():
        return DEMAND in str(lines)

    async def is_reached():
        return (await site.state()).reached == "kraft-brokers"

    async def use(_):
        assert await async_poll(site.has_reported, DEADLINE_S)
        await site.state(goal="kraft-brokers")
        assert await async_poll(is_waiting, DEADLINE_S)
        assert site.nodes.restarts == {}
        site.revision += 1
        assert await async_poll(is_reached, DEADLINE_S)

    monkeypatch.setattr(agents, "run_agent", run_agent)
    with_agents(site.nodes, use)
