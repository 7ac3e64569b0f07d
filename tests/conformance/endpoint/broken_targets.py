"""Generates a faulty proxy from a seed, and checks that the endpoint suite fails it if a real client fails.

To run many seeds: `python -m tests.conformance.endpoint.broken_targets DIRECTORY $(seq 0 99)`.
"""

import socket
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import redirect_stderr, redirect_stdout, suppress
from functools import partial
from multiprocessing import get_context
from pathlib import Path
from random import Random
from typing import NamedTuple
from unittest.mock import patch

from msgspec.structs import replace

from pykraft.cli.main import main
from pykraft.conformance.endpoint import search
from pykraft.conformance.endpoint.messages import fields_of
from pykraft.conformance.report import load
from pykraft.faults.requests import api_key
from pykraft.protocol.api import request_class, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, encode_request
from tests.conformance.endpoint import real_clients
from tests.conformance.endpoint.proxy import Fault, change, proxied
from tests.conformance.endpoint.real_clients import CLIENTS, Use
from tests.conformance.endpoint.runs import stopped_clients

AT_ONCE = 6
STEP_TIMEOUT_S = 30
PATIENT_STEP_TIMEOUT_S = 240
"""The longer per-step timeout for rerunning a failed client, to rule out a failure caused by machine load."""
NEEDED = {
    "list": {"describe topics"},
    "produce": {"store records"},
    "consume": {"store records", "serve records", "look up offsets", "run classic groups", "keep committed offsets"},
    "commit": {"run classic groups", "keep committed offsets"},
}
"""Maps each step of a real client, such as `produce`, to the broker capabilities that it needs.

If the step fails, the suite must not report all of those capabilities as working.
"""
NAMES = {"java": "Java's client"}


def paths(cls, version, path=""):
    for field in fields_of(cls, version):
        if field.attr != "host" and (field.is_array or field.struct is None):  # No client may leave this host.
            yield path + field.attr
        if field.struct is not None:
            yield from paths(field.struct, version, f"{path}{field.attr}.")


def changed(field, value, unused_port):
    if value is None or field.is_array:
        return value and value[:-1]
    if field.attr == "port":
        return unused_port
    if field.attr.endswith("error_code"):
        return ErrorCode.INVALID_REQUEST
    if field.kind == "uuid":
        return value[::-1]
    if isinstance(value, bool | str):
        return not value if isinstance(value, bool) else value + "x"
    return value + 7 if isinstance(value, int) else b""


def changed_at(struct, version, path, unused_port):
    """Return a copy of `struct` with a different value in the field at the dotted `path`.

    A copy is needed because a struct that is a field's default value cannot be changed in place.
    """
    name, _, rest = path.partition(".")
    field = next((field for field in fields_of(type(struct), version) if field.attr == name), None)
    if field is None:
        return struct
    value = getattr(struct, name)
    if not rest:
        value = changed(field, value, unused_port)
    elif field.is_array:
        value = value and [changed_at(entry, version, rest, unused_port) for entry in value]
    elif value is not None:
        value = changed_at(value, version, rest, unused_port)
    return replace(struct, **{name: value})


class Draw(NamedTuple):
    """A randomly chosen proxy fault, and the client to test it with.

    If `how` is `closes` or `rejects`, requests that match `use` get a closed connection or an error. If it is `request`
    or `response`, the proxy changes the field `use.path` in that message.
    """

    client: str
    how: str
    use: Use

    @classmethod
    def of(cls, seed):
        random = Random(seed)
        client = CLIENTS[seed % len(CLIENTS)]
        use = random.choice([use for name, use in real_clients.recorded() if name == client])
        how = random.choice(["closes", "rejects", "request", "response", "response", "response"])
        if how in ("closes", "rejects"):
            return cls(client, how, use)
        message = (request_class if how == "request" else response_class)(api_key(use.api))
        return cls(
            client, how, use._replace(path=random.choice([*paths(message, int(use.version))] or ["-"]), kind="-")
        )

    def fault(self, unused_port):
        def mutated(call, message):
            if (call.key, call.version) != (api_key(self.use.api), int(self.use.version)):
                return message
            return changed_at(message, call.version, self.use.path, unused_port)

        def before(call):
            if self.how == "closes" and self.use in real_clients.uses(call):
                raise ConnectionError
            if self.how == "request" and call.request is not None:
                call.request = mutated(call, call.request)
                with suppress(ProtocolError):  # The value was the largest of its type.
                    call.frame = encode_request(decode_request(call.frame).header, call.request)

        def after(call):
            if self.how == "rejects" and self.use in real_clients.uses(call):
                change(call.response, call.version, "error_code", lambda _: ErrorCode.INVALID_REQUEST)
            if self.how == "response":
                call.response = mutated(call, call.response)

        return Fault(before, after)


class Verdict(NamedTuple):
    """The outcome for one faulty proxy: the `step` at which a real client failed, and the suite's exit `code`.

    Both are None if the client succeeded. `is_claimed` is set if the suite reported the failed step as working.
    """

    draw: Draw
    step: str | None
    code: int | None = None
    is_claimed: bool = False

    @property
    def blames_the_suite(self):
        return self.code == 0 or self.is_claimed


def verdict(draw, directory, command):
    """Run a real client through a faulty proxy and, if the client fails, run the endpoint suite through it too.

    A short run of the suite is tried first, because a full run would find every failure that the short run finds.
    """

    def run(*words):
        options = ["--bootstrap-server", address, "--report", str(path), *words]
        with (directory / "output.txt").open("a") as output, redirect_stdout(output), redirect_stderr(output):
            return main(["conformance", "endpoint", *options])

    def verdict_of(step, code):
        if not (path.exists() and path.stat().st_size):  # The suite could not begin.
            return Verdict(draw, step, code)
        report = load(path)
        works = [ability.works for ability in report.abilities if ability.name in NEEDED[step]]
        is_named = NAMES.get(draw.client, draw.client) in stopped_clients(report, "connect")
        return Verdict(draw, step, code, bool(works) and all(works) and not is_named)

    def failed_step(topic, timeout_s):
        c.create_topic(topic, 2)
        return real_clients.failed_step(command, address, topic, timeout_s)

    directory.mkdir(exist_ok=True)
    path = directory / "report.json"
    with real_clients.patient_cluster() as c, socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        with proxied(c.bootstrap_servers, draw.fault(unused.getsockname()[1])) as address:
            if (step := failed_step("orders", STEP_TIMEOUT_S)) is None:
                return Verdict(draw, None)
            with patch.object(search, "ROUNDS", (0,)):
                code = run("--duration", "0")
            if (
                verdict_of(step, code).blames_the_suite
                and (step := failed_step("again", PATIENT_STEP_TIMEOUT_S)) is None
            ):
                return Verdict(draw, None)
            return verdict_of(step, run() if verdict_of(step, code).blames_the_suite else code)


def _of_seed(directory, commands, seed):
    draw = Draw.of(seed)
    return verdict(draw, directory / str(seed), commands[draw.client])


def verdicts(directory, seeds):
    commands = {client: real_clients.command_of(client, directory) for client in CLIENTS}
    with ProcessPoolExecutor(AT_ONCE, get_context("spawn")) as pool:
        yield from pool.map(partial(_of_seed, directory, commands), seeds)


if __name__ == "__main__":
    for seed, found in zip(sys.argv[2:], verdicts(Path(sys.argv[1]).absolute(), map(int, sys.argv[2:])), strict=True):
        sys.stdout.write(" ".join(map(str, [seed, *found.draw[:2], *found.draw.use, *found[1:], "\n"])))
        sys.stdout.flush()
