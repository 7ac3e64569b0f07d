"""On separate hosts, pykraft advertises the same addresses as Kafka's controller.

The test runs this module as a program, with network namespaces as hosts.
"""

import shutil
import socket
import sys
from contextlib import suppress
from itertools import product
from pathlib import Path

import pytest
import trio

import pykraft
from pykraft.client.quorum import NodeRequestError, connected_to_leader
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.core.raft.requests import add_raft_voter, describe_quorum
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode
from pykraft.lab import jars, tools
from pykraft.lab.cluster import new_cluster_id
from pykraft.lab.configs import properties_text
from pykraft.lab.jvm import jvm_command
from pykraft.protocol.messages.add_raft_voter_response import AddRaftVoterResponseData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from tests.support.command import PYKRAFT
from tests.support.waiting import until
from tests.with_kafka.kafka.host_network import HostNetwork, run_isolated

TIMEOUT_S = 180
CLUSTER_ID = new_cluster_id()
TESTED_ID, FOUNDER_ID = 1, 2
PORTS = {"CONTROLLER": 9093, "BROKERS": 9094}
"""The ports of the controller's listeners. Brokers use the second, unless the controller joins an existing quorum."""
BOUND_HOSTS = {"empty": "", "wildcard": "0.0.0.0", "name": "{host}"}
QUORUMS = {"standalone": "3.9.1", "initial-controllers": "3.9.1", "no-initial-controllers": "4.4.0", "static": "3.9.1"}
"""The Kafka release to test for each way of formatting the quorum. In 3.9.1, only a leader updates its entry in the
voter set.
"""
COMMON = {"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT"}


@pytest.mark.nightly
@pytest.mark.parametrize(("quorum", "bound", "advertised"), list(product(QUORUMS, BOUND_HOSTS, ("unset", "alias"))))
def test_pykraft_advertises_the_same_voter_and_registration_addresses_as_kafka(tmp_path, quorum, bound, advertised):
    jars.ensure(QUORUMS[quorum])
    run_isolated(__name__, tmp_path, quorum, bound, advertised)


class Site:
    """A cluster on simulated hosts, with the controller under test and one broker.

    If that controller is to join an existing quorum, a second, standalone controller provides the quorum.
    """

    def __init__(self, directory, quorum, bound, advertised):
        self.directory, self.quorum, self.bound, self.advertised = directory, quorum, bound, advertised
        self.joins = quorum == "no-initial-controllers"
        self.version = QUORUMS[quorum]
        self.commands = {}
        self.network = HostNetwork(directory, self.commands)
        self.data = directory / "data"
        self.host = "first"

    def format(self):
        options = [] if self.quorum == "static" else [f"--{self.quorum}"]
        if self.quorum == "initial-controllers":
            options.append(f"{TESTED_ID}@first:9093:{new_cluster_id()}")
        files = {self.controller_file(TESTED_ID, self.host): options}
        if self.joins:
            files[self.controller_file(FOUNDER_ID, "founder")] = ["--standalone"]
        for file, arguments in files.items():
            tools.run(
                tools.STORAGE,
                "format",
                f"--cluster-id={CLUSTER_ID}",
                "--config",
                file,
                *arguments,
                version=self.version,
            )
        self.data.rename(self.directory / "formatted")

    def observe(self, controller):
        """Run the controller on one host and then on another, and return its advertised addresses on each.

        A broker must be able to register both times.
        """
        shutil.rmtree(self.data, ignore_errors=True)
        shutil.copytree(self.directory / "formatted", self.data)
        if self.joins:
            self.start("founder", controller, self.controller_file(FOUNDER_ID, "founder"))
        seen = []
        for broker_id, host in enumerate(("first", "second"), 11):
            self.host = host
            self.start(host, controller, self.controller_file(TESTED_ID, host))
            if self.joins and host == "first":
                self.wait("the controller is added to the quorum", lambda: trio.run(self.add_voter))
            self.start("broker", "Kafka", self.broker_file(broker_id))
            self.wait(f"{controller}'s addresses on {host} are recorded", self.is_recorded)
            seen.append(self.addresses())
            self.network.power_off("broker")
            self.network.processes[host].stop()
            self.network.power_off(host)
        if self.joins:
            self.network.power_off("founder")
        return seen

    def start(self, host, program, file):
        command = [*PYKRAFT, "controller", file, "--release", self.version]
        if program == "Kafka":
            options = ("-Dsun.net.inetaddr.negative.ttl=0",)
            command = jvm_command(self.version, self.directory / host, "kafka.Kafka", [file], jvm_options=options)
        self.commands[host] = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host, *command]
        self.network.power_on(host)
        self.network.processes[host].wait_log("Kafka Server started", TIMEOUT_S)

    def controller_file(self, node_id, host):
        def listeners(name):
            return ",".join(f"{listener}://{name}:{port}" for listener, port in PORTS.items())

        settings = {"process.roles": "controller", "controller.listener.names": ",".join(PORTS)}
        settings["listeners"] = listeners(BOUND_HOSTS[self.bound].format(host=host))
        if node_id == FOUNDER_ID:  # It has to stay the leader while the only other voter moves.
            settings["controller.quorum.fetch.timeout.ms"] = TIMEOUT_S * 1000
        if self.advertised == "alias":
            settings["advertised.listeners"] = listeners(f"{host}-alias")
        return self.write(node_id, settings, PORTS["CONTROLLER"])

    def broker_file(self, node_id):
        (self.data / str(node_id)).mkdir()
        meta = {"version": 1, "cluster.id": CLUSTER_ID, "node.id": node_id}
        (self.data / str(node_id) / "meta.properties").write_text(properties_text(meta))
        listener = "CONTROLLER" if self.joins else "BROKERS"  # Kafka's followers know the leader's first listener.
        settings = {"process.roles": "broker", "controller.listener.names": listener, "log.cleaner.enable": "false"}
        return self.write(node_id, settings, PORTS[listener])

    def write(self, node_id, settings, port):
        quorum = {"controller.quorum.bootstrap.servers": ",".join(self.controllers(port))}
        if self.quorum == "static":
            quorum = {"controller.quorum.voters": f"{TESTED_ID}@{self.host}:{port}"}
        own = {"node.id": node_id, "log.dirs": self.data / str(node_id)}
        path = self.directory / f"{node_id}.properties"
        path.write_text(properties_text(COMMON | settings | quorum | own))
        return str(path)

    def controllers(self, port=PORTS["CONTROLLER"]):
        return [f"{host}:{port}" for host in (["founder", self.host] if self.joins else [self.host])]

    async def send(self, request, response_type):
        async with connected_to_leader(self.controllers(), 10) as (leader, _):
            return await leader.ask(request, response_type)

    async def add_voter(self):
        """Add the controller as a voter under its IP address, and return whether the quorum has two nodes.

        The controller is then expected to replace that address with its advertised endpoints.
        """
        key = ReplicaKey(TESTED_ID, read_meta_properties(self.data / str(TESTED_ID)).directory_id)
        voter = VoterNode(key, {"CONTROLLER": (socket.gethostbyname(self.host), PORTS["CONTROLLER"])})
        await self.send(add_raft_voter(CLUSTER_ID, voter), AddRaftVoterResponseData)
        return len((await self.send(describe_quorum(), DescribeQuorumResponseData)).nodes) == 2

    def addresses(self):
        nodes = trio.run(self.send, describe_quorum(), DescribeQuorumResponseData).nodes
        voter = {node.node_id: node for node in nodes}[TESTED_ID]
        registration = pykraft.open_log(self.data / str(TESTED_ID)).image().controllers[TESTED_ID]
        return {
            "voter": {listener.name: (listener.host, listener.port) for listener in voter.listeners},
            "registration": {listener.name: (listener.host, listener.port) for listener in registration.listeners},
        }

    def is_recorded(self):
        return all(endpoints["CONTROLLER"][0].startswith(self.host) for endpoints in self.addresses().values())

    def wait(self, subject, condition):
        def holds():
            with suppress(NodeRequestError, KeyError):
                return condition()

        until(holds, subject, lambda: str(self.addresses()), deadline_s=TIMEOUT_S, poll_s=0.5)


if __name__ == "__main__":
    site = Site(Path(sys.argv[1]), *sys.argv[2:])
    site.format()
    kafkas, pykrafts = site.observe("Kafka"), site.observe("pykraft")
    assert pykrafts == kafkas, f"\n{pykrafts=}\n{kafkas=}"
