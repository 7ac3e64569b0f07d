"""The routes that kill, start and partition controllers, and that pause their migration."""

from http import HTTPStatus
from typing import Annotated, Final, cast

from pykraft.faults.errors import FaultError
from pykraft.faults.migration import STATES
from pykraft.server.http import HttpError
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.controller_thread import START_TIMEOUT_S
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.errors import ControllerError, WaitTimeoutError
from pykraft.testing.http import responses
from pykraft.testing.http.lists import Waiting, filters, polled
from pykraft.testing.http.routes import Arguments, Given, Int32, Routes, Seconds, about

CONTROLLERS: Final = Routes("Controllers")
MIGRATION: Final = Routes("Migration")


class OneController(Arguments):
    node_id: Annotated[Int32, about("the controller's node id")]


class Start(OneController):
    wait_s: Annotated[Seconds, about("wait this long until it knows a leader; with 0, do not wait")] = START_TIMEOUT_S


class LeaderWait(Arguments):
    other_than: Annotated[Int32 | None, about("the node id of a controller that does not count")] = None
    wait_s: Annotated[Seconds, about("wait this long for an election")] = 0


class Sides(Arguments):
    sides: Annotated[list[list[Int32]], about("the node ids on each side; a single side is cut off from all others")]


class Before(Arguments):
    before: Annotated[str, about("a state of the migration driver", words=STATES)]


class Step(Arguments):
    wait_s: Annotated[Seconds, about("wait this long for the pause before the step, and for the pause after it")] = 0


class StateWait(Arguments):
    state: Annotated[str | None, about("wait for this state", words=STATES)] = None
    held: Annotated[bool, about("wait until the migration is paused")] = False
    wait_s: Annotated[Seconds, about("wait this long")] = 0


@CONTROLLERS.add("GET /")
def identify(handle: Controller | Quorum, arguments: Arguments) -> responses.Identity:
    """Return the cluster id, the voters, and the controller's node id and listener, once it is ready."""
    shown = max(handle.controllers.values(), key=lambda each: (each.is_active, each.leader_epoch))
    voters = ",".join(f"{each.node_id}@{each.address}" for each in handle.controllers.values())
    return {"node_id": shown.node_id, "cluster_id": handle.cluster_id, "listener": shown.address, "voters": voters}


@CONTROLLERS.add("POST /restart")
def restart(handle: Controller | Quorum, arguments: Arguments) -> responses.Identity:
    """Stop all controllers, and start them on the same ports and data."""
    handle.restart()
    return identify(handle, arguments)


@CONTROLLERS.add("GET /controllers", example={"running": True}, arguments=filters(responses.Controller))
async def list_controllers(handle: Controller | Quorum, arguments: Waiting, given: Given) -> list[responses.Controller]:
    """List the controllers of this process."""
    return await polled(lambda: [controller_state(each) for each in handle.controllers.values()], arguments, given)


@CONTROLLERS.add("GET /leader", example={"wait_s": 10})
def wait_leader(handle: Controller | Quorum, arguments: LeaderWait) -> responses.Controller:
    """Return the active controller. With `other_than`, wait until a different controller is active."""
    old = None if arguments.other_than is None else _numbered(handle, arguments.other_than)
    return controller_state(_quorum(handle).wait_leader(other_than=old, timeout_s=arguments.wait_s))


@CONTROLLERS.add("POST /kill_leader")
def kill_leader(handle: Handle, arguments: Arguments) -> responses.Controller:
    """Kill the active controller as SIGKILL would, and return it."""
    return controller_state(_quorum(handle).kill_leader())


@CONTROLLERS.add("POST /controllers/{node_id}/kill", example={"node_id": 1})
def kill_controller(handle: Controller | Quorum, arguments: OneController) -> None:
    """Kill a controller as SIGKILL would. The pykraft process and its HTTP control interface keep running."""
    _numbered(handle, arguments.node_id).kill()


@CONTROLLERS.add("POST /controllers/{node_id}/stop", example={"node_id": 1})
def stop_controller(handle: Controller | Quorum, arguments: OneController) -> None:
    """Shut a controller down as SIGTERM does: a leader resigns first. A standalone controller loses its fault rules."""
    _numbered(handle, arguments.node_id).stop()


@CONTROLLERS.add("POST /controllers/{node_id}/start", example={"node_id": 1})
def start_controller(handle: Controller | Quorum, arguments: Start) -> None:
    """Start a controller again on the same port and data."""
    controller = _numbered(handle, arguments.node_id)
    try:
        controller.start(arguments.wait_s)
    except ControllerError:
        if arguments.wait_s or not controller.is_running:
            raise


@CONTROLLERS.add("POST /partition", example={"sides": [[1], [2, 3]]})
def partition(handle: Handle, arguments: Sides) -> None:
    """Cut the network between controllers. Brokers still reach all of them."""
    _quorum(handle).partition(*arguments.sides)


@CONTROLLERS.add("POST /heal")
def heal(handle: Handle, arguments: Arguments) -> None:
    """End all network partitions."""
    _quorum(handle).heal()


def controller_state(controller: Controller) -> responses.Controller:
    """Describe a controller."""
    return {
        "node_id": controller.node_id,
        "listener": controller.address,
        "running": controller.is_running,
        "active": controller.is_active,
        "epoch": controller.leader_epoch,
    }


def _numbered(handle: Controller | Quorum, node_id: int) -> Controller:
    if node_id not in handle.controllers:
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no controller {node_id}, only {sorted(handle.controllers)}")
    return handle.controllers[node_id]


def _quorum(handle: Handle) -> Quorum:
    if isinstance(handle, Controller):
        raise FaultError("this process runs one controller: start a quorum with --controllers 3")
    return cast("Quorum", handle)


@MIGRATION.add("GET /migration")
def wait_migration(handle: Handle, arguments: StateWait) -> responses.Migration:
    """Return the migration state. With `wait_s`, first wait until it reaches `state`, or is paused if `held` is set."""
    if arguments.state is not None:
        handle.migration.wait(arguments.state, arguments.wait_s)
    elif not arguments.held and arguments.wait_s:
        raise FaultError("wait_s: also give what to wait for, state or held=true")
    if arguments.held:
        return {"state": handle.migration.wait_held(arguments.wait_s)}
    return {"state": arguments.state or handle.migration.state}


@MIGRATION.add("POST /migration/hold", example={"before": "DUAL_WRITE"}, needs_start=False)
def hold_migration(handle: Handle, arguments: Before) -> None:
    """Pause the migration `before` a state."""
    handle.migration.hold(before=arguments.before)


@MIGRATION.add("POST /migration/step", example={"wait_s": 10})
def step_migration(handle: Handle, arguments: Step) -> responses.Migration:
    """Run the state at which the migration is paused, and pause before the next."""
    try:
        handle.migration.wait_held(arguments.wait_s)
    except WaitTimeoutError:
        raise FaultError(f"the migration is not held: it is in {handle.migration.state}") from None
    try:
        handle.migration.step(arguments.wait_s)
    except WaitTimeoutError:
        if arguments.wait_s:
            raise
    return {"state": handle.migration.state}


@MIGRATION.add("POST /migration/go", needs_start=False)
def resume_migration(handle: Handle, arguments: Arguments) -> None:
    """Resume the migration."""
    handle.migration.go()
