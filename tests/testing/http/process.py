"""`pykraft controller --control` as a process, used as a test in another language would use it."""

from contextlib import contextmanager

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.common.address import HostPort
from tests.support.command import send, started

TIMEOUT_S = 60


class Remote:
    """A client of the control interface. `ready` is the first line of stdout."""

    def __init__(self, command):
        self.process, self.ready = command.process, command.ready

    def send(self, method, path, body=None):
        """Send an HTTP request to the control interface, and return the status code and the decoded body."""
        return send(self.ready, method, path, body)

    def get(self, path):
        return self.succeed("GET", path)

    def wait(self, path):
        return self.get(f"{path}{'&' if '?' in path else '?'}wait_s={TIMEOUT_S}")

    def post(self, path, **body):
        return self.succeed("POST", path, body)

    def succeed(self, method, path, body=None):
        status, content = self.send(method, path, body)
        assert status == 200, content
        return content

    @contextmanager
    def brokers(self, *ids):
        """Run simulated brokers, which are unfenced when the block begins."""
        voters = [HostPort.parse(each.partition("@")[2]) for each in self.get("/")["voters"].split(",")]
        with running([SimulatedBroker(each, self.ready["cluster_id"], voters[0], controllers=voters) for each in ids]):
            for each in ids:
                self.wait(f"/brokers?id={each}&fenced=false")
            yield


@contextmanager
def remote(directory, *options, exit_code=0):
    """Run `pykraft controller --control` for the duration of the block, and yield a client for it."""
    words = ["controller", "--listen", "127.0.0.1:0", "--control", "127.0.0.1:0", "--data", str(directory), *options]
    with started(*words, exit_code=exit_code) as command:
        yield Remote(command)
