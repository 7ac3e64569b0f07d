"""`pykraft migration plan|run|back`: conducts the migration of a real cluster, one node at a time, and the way back."""

from __future__ import annotations

import argparse
import math
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from pykraft.cli.cluster_common import zookeeper, zookeeper_option
from pykraft.cli.common import CHECK_SAYS_NO, DONE, in_trio, load_properties, say
from pykraft.errors import is_expected

if TYPE_CHECKING:
    from pykraft.ops.orchestrator.cluster import Connect, PlannedCluster
    from pykraft.ops.orchestrator.node_properties import Mode
    from pykraft.ops.orchestrator.plan import Plan
    from pykraft.ops.orchestrator.steps import Leg, Node, Step
    from pykraft.security.zookeeper import ZooKeeperSecurity

AnyCluster = TypeVar("AnyCluster", bound="PlannedCluster")

PAUSE_S: Final = 1.0
TIMEOUT_S: Final = 1800.0
NOTIFY_AFTER_S: Final = 300.0
"""Waiting for so long is worth a message: a broker is restarted and in sync in less."""
REMEDIES_MAX: Final = 3
"""When so many have not helped, the cause is another one."""
STAGES: Final = ("quorum", "dual-write", "kraft-brokers", "finalized")
REVERSIBLE, FINAL = STAGES[-2:]
APPROVE: Final = ("each", "stage", "never")
UNATTENDED: Final = "unattended"
"""Nobody is asked, not even before the last stage: in a rehearsal, and by agents, whose goal is a person's."""
BACK_GOAL: Final = "back"
WORD: Final = "finalize"
_MODE_NAMES: Final = ("ZooKeeper", "migration", "KRaft")
"""By the values of Mode."""
AFTER_BACK: Final = "ZooKeeper's controller is one of the brokers again. `migration run` begins another attempt."


def plan_argument(parser: argparse.ArgumentParser, help_: str = "as `pykraft migration plan` writes it") -> None:
    """The file of the plan."""
    parser.add_argument("plan", type=Path, metavar="PLAN.toml", help=help_)


def until_option(parser: argparse.ArgumentParser, default: str, note: str = "") -> None:
    """--until, one of STAGES."""
    parser.add_argument(
        "--until", choices=STAGES, default=default, metavar="STAGE",
        help=f"{' | '.join(STAGES)} (default: %(default)s){note}",
    )  # fmt: skip


def timeout_option(parser: argparse.ArgumentParser, default_s: float) -> None:
    """--timeout."""
    parser.add_argument(
        "--timeout", type=float, default=default_s, metavar="SECONDS",
        help="end when the cluster is not ready for the next step for so long (default: %(default)g)",
    )  # fmt: skip


def add_plan(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "plan", help="write the plan of a migration for `run`",
        description="Write a plan for `pykraft migration run`, with the brokers that are registered in ZooKeeper. Its"
        " commands are for ssh and systemd: change them to yours.",
        epilog="example: pykraft migration plan PLAN.toml --zookeeper zk:2181 --controllers 3000@c1,3001@c2,3002@c3\n"
        "Exit code: 0 written, 2 error.",
    )  # fmt: skip
    plan_argument(parser, "a file that does not exist yet")
    zookeeper_option(parser, required=True)
    parser.add_argument(
        "--controllers", type=_hosts, required=True, metavar="ID@HOST,…", help="the controllers that are to take over"
    )
    parser.set_defaults(func=in_trio(run_plan))


def _hosts(text: str) -> dict[int, str]:
    hosts = {}
    for entry in text.split(","):
        node_id, _, host = entry.strip().partition("@")
        if not node_id.isdecimal() or not host:
            raise argparse.ArgumentTypeError(f"{text!r} is not ID@HOST,…, such as 3000@c1,3001@c2,3002@c3")
        if int(node_id) in hosts:
            raise argparse.ArgumentTypeError(f"{text!r} has {node_id} twice: each controller needs an id of its own")
        hosts[int(node_id)] = host
    return hosts


async def run_plan(options: argparse.Namespace) -> int:
    """0 the plan is written."""
    from pykraft.ops.orchestrator.plan import first_plan, parse_plan
    from pykraft.ops.zk_survey import broker_hosts, read_cluster_id

    async with zookeeper(options) as port:
        brokers, cluster_id = await broker_hosts(port), await read_cluster_id(port)
    secured = options.zk_tls_config_file
    file = None if secured is None else str(secured.absolute())
    text = first_plan(options.zookeeper, cluster_id, options.controllers, brokers, zk_tls_config_file=file)
    plan = parse_plan(text)
    with options.plan.open("x", encoding="utf-8") as target:
        target.write(text)
    print(f"{options.plan} has {len(brokers)} brokers and {len(options.controllers)} controllers.")
    print(f"Copy the server.properties of each node to {plan.brokers.properties} and {plan.controllers.properties}.")
    return DONE


# -- run and back ------------------------------------------------------------------------------------------------


def _shared_options(parser: argparse.ArgumentParser) -> None:
    plan_argument(parser)
    parser.add_argument(
        "--dry-run", action="store_true", help="only print every change until then, and what it waits for"
    )
    parser.add_argument(
        "--approve", choices=APPROVE, default=APPROVE[0],
        help="ask before each node is changed, before each stage, or never (default: %(default)s)",
    )  # fmt: skip
    timeout_option(parser, TIMEOUT_S)


def add_run(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "run", help="conduct a migration: change and restart one node after the other",
        description="Conduct a migration by a plan. Shows how the settings of a node change, keeps what was there, and"
        " restarts one node at a time, only while the cluster can bear it. Run it again after whatever ended it: it"
        " goes on from where the cluster is.\n"
        f"The stages are {', '.join(STAGES)}. Without --until it stops before the last one, from where you can still go"
        " back.",
        epilog="example: pykraft migration run PLAN.toml --until dual-write --approve stage\n"
        "Exit code: 0 the stage is reached, 1 the cluster was not ready in time or you did not approve, 2 error.",
    )  # fmt: skip
    _shared_options(parser)
    until_option(parser, REVERSIBLE, "; the last one always asks you, as there is no way back")
    parser.set_defaults(func=in_trio(run_run))


def add_back(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "back", help="roll a migration back to ZooKeeper, from any stage but the last",
        description="Roll a migration back by its plan: brokers return to migration mode, the controllers stop,"
        " ZooKeeper gets one of the brokers as its controller again, and the brokers return to ZooKeeper mode.",
        epilog="example: pykraft migration back PLAN.toml --approve never\n"
        "Exit code: 0 the cluster is back, 1 the cluster was not ready in time or you did not approve, 2 error.",
    )  # fmt: skip
    _shared_options(parser)
    parser.set_defaults(func=in_trio(run_back))


async def run_run(options: argparse.Namespace) -> int:
    """0 the stage is reached, 1 it is not."""
    code = await _conduct(options, options.until)
    if code == DONE and not options.dry_run:
        print(f"{options.until} is reached")
    return code


async def run_back(options: argparse.Namespace) -> int:
    """0 the cluster is back, 1 it is not."""
    code = await _conduct(options, BACK_GOAL)
    if code == DONE and not options.dry_run:
        print(AFTER_BACK)
    return code


def legs_of(goal: str) -> Sequence[Leg]:
    """The way to one of STAGES, or to BACK_GOAL."""
    from pykraft.ops.orchestrator.steps import BACK, FORWARD

    return BACK if goal == BACK_GOAL else FORWARD[: STAGES.index(goal) + 1]


async def _conduct(options: argparse.Namespace, goal: str) -> int:
    cluster = _cluster(options.plan)
    async with cluster.opened():
        if options.dry_run:
            return await _show(cluster, legs_of(goal))
        if cluster.plan.agents:
            return await have_agents(cluster, goal, options.approve, options.timeout)
        return await Run(cluster, legs_of(goal), options.approve, options.timeout).run()


async def have_agents(cluster: PlannedCluster, goal: str, approve: str, timeout_s: float) -> int:
    """Give the agents a goal, and wait until they have reached it."""
    import trio

    from pykraft.ops.orchestrator.lock import read_shared, update_shared
    from pykraft.ops.orchestrator.steps import Do, next_step

    port = await cluster.connected()
    if approve != "never" or goal == FINAL:
        await _show(cluster, legs_of(goal))
        if not await _is_typed(WORD if goal == FINAL else "yes", is_final=goal == FINAL):
            return CHECK_SAYS_NO
    await update_shared(port, goal=goal, reached="")
    seen, since_s = None, trio.current_time()
    while trio.current_time() - since_s < timeout_s:
        shared = await read_shared(port)
        if shared.reached == goal:
            step = next_step(await cluster.look(forward=goal != BACK_GOAL, conducts=False), legs_of(goal))
            if step.do is Do.REFUSE:  # That, too, ends the work of the agents.
                say("\n".join(step.reasons))
                return CHECK_SAYS_NO
            return DONE
        if shared != seen:
            seen, since_s = shared, trio.current_time()
            if shared.node_id is not None:
                say(f"node {shared.node_id} gets into {_MODE_NAMES[shared.mode]} mode")
        await trio.sleep(PAUSE_S)
    say(f"the agents have changed nothing for {timeout_s:g} s: see what they print. They go on when they can")
    return CHECK_SAYS_NO


async def _is_typed(word: str, *, is_final: bool) -> bool:
    """Whether a person agrees."""
    import trio

    say(f"{'There is no way back after this. ' if is_final else ''}Type {word} to go on:")
    answer = await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)
    return answer.strip().lower() == word


def read_plan(path: Path) -> Plan:
    """The plan in a file. Raises OSError, PlanError."""
    from pykraft.ops.orchestrator.plan import PlanError, parse_plan

    try:
        return parse_plan(path.read_text("utf-8"))
    except UnicodeDecodeError as error:
        raise PlanError(f"{path} is not in UTF-8: {error}") from error


def at_zookeeper(plan: Plan, folder: Path) -> ZooKeeperSecurity:
    """How to log in at the ZooKeeper of a plan, with paths relative to `folder`. Raises UsageError, SecurityError."""
    from pykraft.security.zookeeper import ZooKeeperSecurity

    path = plan.zk_tls_config_file
    return ZooKeeperSecurity.of({} if path is None else load_properties(folder / path))


def connector(plan: Plan, folder: Path) -> Connect:
    """What connects to the ZooKeeper of a plan. Raises UsageError, SecurityError."""
    from pykraft.ops import zk_survey as survey

    return partial(survey.zookeeper, plan.zookeeper, at_zookeeper(plan, folder))


def cluster_of(kind: type[AnyCluster], plan: Plan, folder: Path) -> AnyCluster:
    """The cluster of a plan, with its logins. Raises UsageError, SecurityError."""
    from pykraft.security.client import ClientSecurity

    security = None if plan.command_config is None else ClientSecurity.of_client(
        load_properties(folder / plan.command_config)
    )  # fmt: skip
    return kind(plan, folder, connector(plan, folder), security=security, at_zookeeper=at_zookeeper(plan, folder))


def _cluster(path: Path) -> PlannedCluster:
    from pykraft.ops.orchestrator.agents import AgentsCluster
    from pykraft.ops.orchestrator.cluster import PlannedCluster

    plan, folder = read_plan(path), path.parent
    if plan.agents:
        return cluster_of(AgentsCluster, plan, folder)
    cluster = cluster_of(PlannedCluster, plan, folder)
    cluster.check_files()
    return cluster


async def _show(cluster: PlannedCluster, legs: Sequence[Leg]) -> int:
    """What a run would do."""
    from pykraft.ops.orchestrator.steps import BACK, next_step

    facts = await cluster.look(forward=legs is not BACK, conducts=False)
    for leg, node, lines in cluster.changes(facts, legs):
        print(_described(leg.name, node, leg.mode, lines))
    reasons = next_step(facts, legs).reasons
    for reason in reasons:
        print(f"waits: {reason}")
    return CHECK_SAYS_NO if reasons else DONE


def _described(leg: str, node: Node, mode: Mode, lines: Sequence[str]) -> str:
    """Such as `dual-write: restart broker 0 in migration mode`, and what changes in its settings."""
    from pykraft.ops.orchestrator.node_properties import Kind, Mode

    is_stop = node.kind is Kind.CONTROLLER and mode is Mode.ZOOKEEPER
    action = f"stop {node}" if is_stop else f"restart {node} in {_MODE_NAMES[mode]} mode"
    return "\n    ".join([f"{leg}: {action}", *lines])


@dataclass
class Spent:
    """What a stage has taken: restarts and time."""

    restarts: int = 0
    seconds: float = 0.0


class Run:
    """Goes through `legs`. What is next is decided anew each time, from the state of the cluster. `spent` is what each
    leg has taken, by its name."""

    def __init__(self, cluster: PlannedCluster, legs: Sequence[Leg], approve: str, timeout_s: float) -> None:
        """`approve` is one of APPROVE; the cluster has `timeout_s` to get ready for each step."""
        self._cluster, self._legs, self._approve, self._timeout_s = cluster, legs, approve, timeout_s
        self._approved: set[tuple[str, int | None]] = set()
        self._said = self._notified = ""
        self._stalled_since_s = math.inf
        self._remedies = 0
        self._leg = legs[0].name
        self.spent = {leg.name: Spent() for leg in legs}

    async def run(self) -> int:
        """0 the last leg is done, 1 the cluster was not ready in time or a person said no. Raises CommandError."""
        import trio

        from pykraft.ops.orchestrator.steps import BACK, Do

        spent, counted_s = self.spent[self._legs[0].name], trio.current_time()
        progress_s, ready_s = counted_s, None
        while True:
            begun_s = trio.current_time()
            step, now_s = self._or_remedy(await self._next(), begun_s), trio.current_time()
            spent = self.spent.get(step.leg, spent)
            spent.seconds += now_s - counted_s
            counted_s = now_s
            pause_s = max(PAUSE_S, now_s - begun_s)  # A large cluster is not asked all the time.
            if step.do is Do.REFUSE:
                self._say("\n".join(step.reasons))
                return CHECK_SAYS_NO
            if step.do is Do.WAIT:
                ready_s = None
                self._say(text := "\n    ".join([f"{step.leg} waits:", *step.reasons]))
                if now_s - progress_s >= min(NOTIFY_AFTER_S, self._timeout_s):
                    await self._notify(text)
                if now_s - progress_s >= self._timeout_s:
                    say(f"not ready within {self._timeout_s:g} s: repair what it waits for, and run this again")
                    return CHECK_SAYS_NO
                await trio.sleep(pause_s)
                continue
            ready_s = now_s if ready_s is None else ready_s
            if not step.is_urgent and now_s - ready_s < self._cluster.plan.settle_s:
                await trio.sleep(pause_s)  # What is registered and in sync may be what was so before the last restart.
            elif step.do is Do.DONE:
                if self._legs is BACK:
                    await self._cluster.forget()
                return DONE
            elif self._needs_approval(step):
                if not await self._ask(step):
                    return CHECK_SAYS_NO
                progress_s = trio.current_time()  # The answer may have taken long: look again.
            else:
                self._say(self._text(step))
                spent.restarts += step.do is Do.CHANGE
                self._notified = ""
                await self._carry_out(step)
                progress_s, ready_s = trio.current_time(), None

    async def _next(self) -> Step:
        """What cannot be reached is a reason to wait: it may come back."""
        from pykraft.ops.orchestrator.steps import BACK, Do, Step, next_step

        try:
            facts = await self._cluster.look(forward=self._legs is not BACK)
            step = next_step(facts, self._legs)
            if step.do is Do.CHANGE and not step.is_urgent:
                list(self._cluster.changes(facts, self._legs))  # What cannot be made at the end is not begun.
            self._leg = step.leg
            return step
        except Exception as error:
            if not is_expected(error):
                raise
            return Step(Do.WAIT, self._leg, reasons=(str(error),))

    def _or_remedy(self, step: Step, now_s: float) -> Step:
        """The step, or its remedy once it has been waited for in vain."""
        from pykraft.ops.orchestrator.steps import STALLED_S, Step

        if step.remedy is None or self._remedies == REMEDIES_MAX:
            self._stalled_since_s = math.inf
            return step
        self._stalled_since_s = min(self._stalled_since_s, now_s)
        return Step(step.remedy, step.leg) if now_s - self._stalled_since_s >= STALLED_S else step

    async def _carry_out(self, step: Step) -> None:
        """Without ZooKeeper it cannot be written that the change has begun, or is over: the next look shows that."""
        from pykraft.client.quorum import AskError
        from pykraft.zookeeper.errors import ZooKeeperError

        if self._stalled_since_s < math.inf:
            self._stalled_since_s, self._remedies = math.inf, self._remedies + 1
        try:
            await self._cluster.carry_out(step)
        except (AskError, ZooKeeperError) as error:
            self._say(f"{step.leg} waits:\n    {error}")

    def _say(self, text: str) -> None:
        if text != self._said:
            self._said = text
            say(text)

    async def _notify(self, text: str) -> None:
        """Pass a text on once. The migration does not depend on that."""
        from pykraft.ops.orchestrator.managed_node import CommandError

        if text == self._notified:
            return
        self._notified = text
        try:
            await self._cluster.notify(text)
        except CommandError as error:
            say(f"nobody was notified: {error}")

    def _text(self, step: Step) -> str:
        from pykraft.ops.orchestrator.steps import Do

        if step.do is Do.ELECT:
            return f"{step.leg}: have the controllers elect a leader anew, as this one does not begin the copy"
        if step.node is None:
            return f"{step.leg}: let ZooKeeper's controller be one of the brokers again"
        return _described(step.leg, step.node, step.mode, self._cluster.differences(step.node.node_id, step.mode))

    # -- approval --------------------------------------------------------------------------------------------------

    def _approval(self, step: Step) -> tuple[str, int | None]:
        """What a person agrees to at once: a whole stage, or a node in it."""
        if self._approve != "each" or step.leg == FINAL or step.node is None:
            return step.leg, None
        return step.leg, step.node.node_id

    def _needs_approval(self, step: Step) -> bool:
        if step.is_urgent or self._approve == UNATTENDED or self._approval(step) in self._approved:
            return False
        return self._approve != "never" or step.leg == FINAL

    async def _ask(self, step: Step) -> bool:
        is_final = step.leg == FINAL
        self._say(text := self._text(step))
        await self._notify(f"{text}\nIt waits for your answer.")
        if not await _is_typed(WORD if is_final else "yes", is_final=is_final):
            say("stopped: nothing was changed since the last step")
            return False
        self._approved.add(self._approval(step))
        return True
