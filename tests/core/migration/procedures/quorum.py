"""The controller quorum on which a generated migration procedure runs.

Elections are triggered explicitly instead of by timeouts, so that two runs have the same leaders and epochs.
"""

import json
import shutil
from contextlib import suppress

import trio

from pykraft.client.metadata_log import read_image
from pykraft.client.quorum import NodeRequestError, connected, connected_to_leader
from pykraft.core.raft.requests import begin_quorum_epoch, end_quorum_epoch
from pykraft.core.raft.voter_set import ReplicaKey
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.api import response_class
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData, Listener
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from tests.core.migration.procedures.controllers import BUSY, EXITED
from tests.core.migration.stories.controllers import HOUR_MS, NODE_ID, SETTINGS, TIMEOUT_S

RETRY_S = 0.01
OBSERVER_ID = 3999


class Quorum:
    """The controller quorum on which a migration procedure runs.

    `settle` polls the controllers and refreshes the attributes `image`, `facts` and `states` (by node id).
    """

    def __init__(self, story, start_node, directory, zookeeper):
        self._start_node = start_node
        self._directory = directory
        self._zookeeper = zookeeper
        self._ports = {NODE_ID + index: free_port() for index in range(story["voters"])}
        self._settings = SETTINGS | {
            "controller.quorum.voters": ",".join(f"{voter}@{self._address(voter)}" for voter in self._ports),
            "controller.quorum.election.timeout.ms": HOUR_MS,
            "controller.quorum.fetch.timeout.ms": HOUR_MS,
        }
        if story["has_frequent_snapshots"]:
            self._settings["metadata.log.max.record.bytes.between.snapshots"] = 256
        self._deletes_segments = story.get("deletes_segments", False)
        if self._deletes_segments:
            self._settings |= {"metadata.log.segment.ms": 1, "metadata.max.retention.bytes": 0}
        self._nodes = {}
        self._incarnations = {}
        self._ended_incarnations = {None}
        self.leader = self.image = self.facts = None
        self.states = {}

    async def start(self, has_migration):
        await self.stop()
        self.fail_elections(0)  # A voter that remembers being the leader would call an election itself.
        for voter in self._ports:
            await self._start(voter, has_migration)
        await self._elect(NODE_ID)

    async def stop(self):
        for voter in sorted(self._nodes, key=lambda voter: voter == self.leader):
            await self._kill(voter)

    async def restart(self, voter, has_migration):
        """Restart one controller. If it was the leader, the next voter takes over."""
        await self._kill(voter)
        if self.leader is None:
            await self._elect(min(self._ports, key=lambda other: (other <= voter, other)))
        await self._start(voter, has_migration)
        await self._announce_leader()

    @property
    def addresses(self):
        return [self._address(voter) for voter in self._nodes]

    def erase_disks(self):
        shutil.rmtree(self._directory / "disks", ignore_errors=True)

    def copy_disks(self, source, target):
        shutil.rmtree(self._directory / target, ignore_errors=True)
        if (self._directory / source).exists():
            shutil.copytree(self._directory / source, self._directory / target)

    def fail_elections(self, count):
        """Simulate `count` failed elections by raising the epoch in the stopped controllers' quorum-state files."""
        for path in self._state_files():
            state = json.loads(path.read_text())
            path.write_text(
                json.dumps(state | {"leaderEpoch": state["leaderEpoch"] + count, "leaderId": -1, "votedId": -1})
            )

    async def send(self, request):
        """Send a request to the leader, and wait for all its effects. Returns None without a leader."""
        response = None
        if self.leader is not None:
            with suppress(NodeRequestError):  # A request can lead to a copy that ends the controller.
                response = await self._send(self.leader, request)
            await self.settle()
        return response

    async def ask(self, request):
        """Send the leader a request that changes no metadata."""
        return await self._send(self.leader, request)

    async def idle(self, records):
        """Append `records` records that change nothing, to simulate an idle controller's periodic NoOpRecords."""
        request = ControllerRegistrationRequestData(OBSERVER_ID, bytes(16), True, [Listener("CONTROLLER", HOST, 1)])
        for _ in range(records - 1):
            await self._send(self.leader, request)
        await self.send(request)

    async def idle_until_a_snapshot(self):
        """Append filler records until the leader has a snapshot that includes the last metadata change.

        If segment deletion is enabled, continue until the segment with that change is deleted.
        """
        offset, directory = self.image.offset, self._directory / "disks" / str(self.leader) / METADATA_DIRECTORY

        def offsets(suffix):
            return [int(each.name[:20]) for each in directory.glob(f"*.{suffix}")]

        while max(offsets("checkpoint"), default=0) <= offset + 3:
            await self.idle(2)
        while self._deletes_segments and min(offsets("log"), default=0) <= offset + 1:
            await self.idle(2)

    async def settle(self):
        """Poll the controllers until their log and migration driver states stop changing, or there is no leader."""
        previous = None
        while self.leader is not None:
            current = await self._poll()
            if current is None:
                await trio.sleep(RETRY_S)
            elif current == previous:
                return
            previous = current

    async def _poll(self):
        is_replicated = False
        with suppress(NodeRequestError), trio.move_on_after(2):  # A controller that has exited may not respond.
            is_replicated = await self._read_log()
        offset = self.image.offset if is_replicated else -1
        self.states = {
            voter: await trio.to_thread.run_sync(node.poll, offset if voter == self.leader else -1)
            for voter, node in self._nodes.items()
        }
        if EXITED in self.states.values():
            await self.stop()  # Each of the others would do the same once it is elected.
        return (offset, self.states) if is_replicated and BUSY not in self.states.values() else None

    async def _read_log(self):
        """Read the leader's image, and return whether every running controller has registered and caught up."""
        async with connected_to_leader([self._address(self.leader)], TIMEOUT_S) as (node, self.facts):
            self.image = await read_image(node, self.facts, lambda *_: None)
        self._incarnations = {voter: known.incarnation_id for voter, known in self.image.controllers.items()}
        return all(
            self.facts.voters[voter] == self.facts.high_watermark
            and self._incarnations.get(voter) not in self._ended_incarnations
            for voter in self._nodes
        )

    async def _start(self, voter, has_migration):
        directory = self._directory / "disks" / str(voter)
        directory.mkdir(parents=True, exist_ok=True)
        arguments = voter, self._ports[voter], directory, self._zookeeper if has_migration else None, self._settings
        self._nodes[voter] = await trio.to_thread.run_sync(self._start_node, *arguments)

    async def _kill(self, voter):
        if voter in self._nodes:
            await trio.to_thread.run_sync(self._nodes.pop(voter).kill)
            self._ended_incarnations.add(self._incarnations.get(voter))
            self.states.pop(voter, None)
        if voter == self.leader:
            self.leader = self.image = None

    async def _elect(self, voter):
        """Make `voter` the leader. A single voter elects itself; otherwise an EndQuorumEpoch request prompts it."""
        self.leader = voter
        if len(self._ports) > 1:
            epoch = max((json.loads(path.read_text())["leaderEpoch"] for path in self._state_files()), default=0)
            resigned = min(self._ports.keys() - {voter})
            request = end_quorum_epoch(CLUSTER_ID, resigned, epoch + 1, [ReplicaKey(voter)], self._endpoints(resigned))
            await self._once_up(voter, self._send, voter, request)
            await self._announce_leader()

    async def _announce_leader(self):
        """Send BeginQuorumEpoch to the followers, because the leader would resend it only after a timeout."""
        if await self._once_up(self.leader, self._read_log):
            for voter in self._nodes.keys() - {self.leader}:
                epoch = self.facts.leader_epoch
                request = begin_quorum_epoch(
                    CLUSTER_ID, ReplicaKey(voter), self.leader, epoch, self._endpoints(self.leader)
                )
                await self._once_up(voter, self._send, voter, request)

    async def _once_up(self, voter, function, *arguments):
        """Call `function` until it succeeds. Returns False if the voter exits first."""
        while await trio.to_thread.run_sync(self._nodes[voter].poll, -1) != EXITED:
            with suppress(NodeRequestError), trio.move_on_after(2):
                await function(*arguments)
                return True
            await trio.sleep(RETRY_S)
        return False

    async def _send(self, voter, request):
        async with connected(self._address(voter), TIMEOUT_S) as node:
            return await node.ask(request, response_class(request.API_KEY))

    def _state_files(self):
        return list(self._directory.glob(f"disks/*/{METADATA_DIRECTORY}/quorum-state"))

    def _address(self, voter):
        return f"{HOST}:{self._ports[voter]}"

    def _endpoints(self, voter):
        return {"CONTROLLER": (HOST, self._ports[voter])}
