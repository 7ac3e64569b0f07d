"""Sends the recorded requests of a case again, with the same timing, and compares the responses."""

import logging
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from typing import Any, Final

import trio

from pykraft.conformance.case import FailedError
from pykraft.conformance.controller.other_brokers import require_no_other_brokers
from pykraft.conformance.controller.target import BROKER_IDS, RETRY_S, Controller, Settings
from pykraft.conformance.report import Exchange, Report, ReportError
from pykraft.conformance.wire import Traffic, WireConnection, connected, framed
from pykraft.journal.compare import comparable, differences
from pykraft.journal.replay import Substitutes
from pykraft.journal.request import Request, decode_response_to
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.security.client import ClientSecurity
from pykraft.transport import KafkaRequest

log = logging.getLogger(__name__)

IGNORED: Final = ("observers",)
"""The fields that are not compared. DescribeQuorum lists recent observers, which include those of the recorded run."""


async def replay_case(
    report: Report,
    case_id: str,
    show: Callable[[str, list[str]], None],
    address: str | None = None,
    security: ClientSecurity | None = None,
    *,
    allows_brokers: bool = False,
) -> bool:
    """Replay a case against the report's controller, or the one at `address`. Raises ReportError, OSError.

    Return whether the report has the whole case. Unless `allows_brokers` is set, raises SkippedError if the case
    registers a broker and the cluster has brokers of others.
    """
    if report.target.kind != "controller":
        raise ReportError("only controller cases can be replayed: run another case again with --case")
    result = next((each for each in report.cases if each.id == case_id.upper()), None)
    if result is None or not result.wire:
        raise ReportError(f"the report has no recorded requests of case {case_id}")
    if result.wire_is_cut:
        log.warning("The report has only the beginning of %s. To run all of it, use --case %s.", result.id, result.id)
    settings = Settings([address or report.target.address], security=security, allows_brokers=allows_brokers)
    target = await Controller.find(settings)
    if any(each.api == api_name(ApiKey.BROKER_REGISTRATION) for each in result.wire):
        await require_no_other_brokers(target)
    substitutes = Substitutes((await target.facts()).cluster_id, report.target.cluster_id)
    replay = CaseReplay(target.address, target.settings, substitutes, show)
    async with target.case():
        try:
            await replay.run(result.wire, is_cut=bool(result.wire_is_cut))
        finally:  # A report keeps only the beginning of a long case that has passed, without its clean-up.
            target.delete_at_end(*replay.topics)
            for broker_id in replay.broker_ids:
                target.send_at_end(UnregisterBrokerRequestData(broker_id))
    return not result.wire_is_cut


def _without_polls(wire: list[Exchange]) -> tuple[list[Exchange], set[Uuid]]:
    """Drop the rejected retries of registrations. Return the other frames, and the retried incarnation ids.

    The registrations were retried until a session expired, so the number of retries differs from run to run.
    """
    last_sent: dict[int, int] = {}
    rejected, waiting, left_out = set[tuple[Uuid, int]](), set[Uuid](), set[int]()
    for index, exchange in enumerate(wire):
        if exchange.to == "target":
            last_sent[exchange.connection] = index
        elif (sent := last_sent.pop(exchange.connection, None)) is not None:
            request = Request(KafkaRequest(bytes.fromhex(wire[sent].hex)[4:], "", is_incoming=True), 0)
            if _is_duplicate(request, bytes.fromhex(exchange.hex)[4:]):
                incarnation = request.message.incarnation_id
                if (incarnation, request.version) in rejected:
                    waiting.add(incarnation)
                    left_out |= {sent, index}
                rejected.add((incarnation, request.version))
    return [exchange for index, exchange in enumerate(wire) if index not in left_out], waiting


def _is_duplicate(request: Request, frame: bytes) -> bool:
    """Return whether the response `frame` rejects a BrokerRegistration with DUPLICATE_BROKER_REGISTRATION."""
    with suppress(ProtocolError):
        if request.is_readable and isinstance(request.message, BrokerRegistrationRequestData):
            response: Any = decode_response_to(request.header, frame)
            return bool(response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION)
    return False


class CaseReplay:
    """Replays a case against a controller, with one connection for each recorded connection.

    Broker epochs and topic ids are replaced by those in the new responses. `show` gets a label for each response, and
    its differences by the rules of `pykraft journal diff`.
    """

    def __init__(
        self, address: str, settings: Settings, substitutes: Substitutes, show: Callable[[str, list[str]], None]
    ) -> None:
        self._address = address
        self._substitutes = substitutes
        self._settings = settings
        self._show = show
        self._traffic = Traffic()
        self._connections: dict[int, WireConnection] = {}
        self._pending: dict[int, list[Request]] = {}
        """The requests without a response so far, by connection."""
        self._waiting: set[Uuid] = set()
        """The incarnation ids whose registration is retried until the broker's previous session has expired."""
        self.broker_ids: set[int] = set()
        """The brokers that the replay has registered."""
        self.topics: set[str] = set()
        """The topics that the replay has created."""

    async def run(self, wire: list[Exchange], *, is_cut: bool = False) -> None:
        """Resend the recorded requests with their original timing, and compare the responses with the recorded ones.

        Raises OSError when the controller cannot be reached.
        """
        begun_s = trio.current_time()
        wire, self._waiting = _without_polls(wire)
        async with AsyncExitStack() as exits:
            for exchange in wire:
                number, data = exchange.connection, bytes.fromhex(exchange.hex)
                if number not in self._connections:
                    connecting = connected(
                        self._address, self._traffic, self._settings.timeout_s, self._settings.security
                    )
                    self._connections[number] = await exits.enter_async_context(connecting)
                if exchange.to == "target":
                    await trio.sleep_until(begun_s + exchange.t)
                    await self._connections[number].send_bytes(self._adapted(number, data))
                else:
                    await self._compare(number, data)
            for number, pending in self._pending.items():
                if pending and self._connections[number].is_usable:
                    await self._expect_no_response(number, pending, is_cut=is_cut)

    def _adapted(self, number: int, data: bytes) -> bytes:
        """Return a recorded frame with the ids and epochs of the new responses. Malformed frames stay as they are."""
        request = Request(KafkaRequest(data[4:], "", is_incoming=True), 0)
        if not request.is_readable:
            return data
        self._pending.setdefault(number, []).append(request)
        try:
            if framed(encode_request(request.header, request.message)) != data:
                return data
            self._substitutes.put_into(request.message)
            return framed(encode_request(request.header, request.message))
        except ProtocolError:
            return data

    async def _compare(self, number: int, recorded: bytes) -> None:
        connection, pending = self._connections[number], self._pending.get(number)
        request = pending.pop(0) if pending else None
        label = "the connection" if request is None else f"{request.api} v{request.version}"
        try:
            if not recorded:
                await connection.closes()
                self._show(label, [])
                return
            frame = await connection.frame()
            if request is not None and not _is_duplicate(request, recorded[4:]):
                frame = await self._after_the_session(connection, request, frame)
        except FailedError as failure:
            self._show(label, [f"{failure.got} instead of {failure.expected}"])
            return
        self._show(label, self._differences(request, recorded[4:], frame))

    async def _after_the_session(self, connection: WireConnection, request: Request, frame: bytes) -> bytes:
        """Retry a registration that must wait for the previous session to expire, and return the last response.

        Gives up after the response timeout. Raises FailedError.
        """
        deadline_s = trio.current_time() + self._settings.timeout_s
        while _is_duplicate(request, frame) and request.message.incarnation_id in self._waiting:
            if trio.current_time() > deadline_s:
                break
            await trio.sleep(RETRY_S)
            await connection.send_bytes(framed(encode_request(request.header, request.message)))
            frame = await connection.frame()
        return frame

    def _differences(self, request: Request | None, recorded: bytes, received: bytes) -> list[str]:
        if request is None:
            return [] if recorded == received else ["different bytes"]
        try:
            old, new = (decode_response_to(request.header, each) for each in (recorded, received))
        except ProtocolError as error:
            return [] if recorded == received else [f"a response that cannot be decoded: {error}"]
        self._substitutes.learn(old, new)
        self._note_created(request, received)
        return list(differences(*(comparable(each, request.version, IGNORED) for each in (old, new))))

    def _note_created(self, request: Request, frame: bytes) -> None:
        with suppress(ProtocolError):
            response: Any = decode_response_to(request.header, frame)
            match request.message:
                case BrokerRegistrationRequestData(broker_id=broker_id) if broker_id in BROKER_IDS:
                    if not response.error_code:
                        self.broker_ids.add(broker_id)
                case CreateTopicsRequestData(validate_only=False):
                    self.topics.update(topic.name for topic in response.topics if not topic.error_code)

    async def _expect_no_response(self, number: int, pending: list[Request], *, is_cut: bool) -> None:
        """Check that a request with no recorded response gets none now.

        Report nothing if the recording is truncated.
        """
        label = f"{pending[0].api} v{pending[0].version}"
        found = []
        with suppress(FailedError):
            self._note_created(pending[0], await self._connections[number].frame(self._settings.quiet_s))
            found.append("a response instead of none")
        if not is_cut:
            self._show(label, found)
