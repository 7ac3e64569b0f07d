"""Checks that the brokers which have restarted in KRaft mode have the SCRAM users of the metadata log.

A starting broker replays all that is committed until it has caught up. So a user's deletion during its restart can
remove its other users (Kafka's bug `replayed-log`), although the log showed no danger before that restart.
"""

from collections.abc import Awaitable, Callable
from typing import Final

from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.common.terminal import one_line
from pykraft.toolkit.migration.behaviour.observation import Facts
from pykraft.toolkit.migration.behaviour.stored import users_in_log
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity, finding_id
from pykraft.toolkit.migration.orchestrator.observation.config_check import (
    CHANGE_IN_FLIGHT_S,
    QUERY_INTERVAL_S,
    ReadImage,
)

WRONG_USERS: Final = f"{Code.REPLAYED_LOG}:broker-users"

type ReadUsers = Callable[[int], Awaitable[Facts | None]]
"""Asks a broker for its SCRAM users. The result is None if the broker rejects that."""


class UserCheck:
    """Compares each KRaft-mode broker's users with the log, until they have matched once since its last start."""

    def __init__(self, acceptances: Acceptances) -> None:
        self._acceptances = acceptances
        self._wrong: dict[tuple[int, int], list[str]] = {}
        """The users that differed at the last comparison, by broker id and broker epoch."""

    async def compare(self, read_image: ReadImage, read_users: ReadUsers) -> tuple[dict[int, list[str]], list[Finding]]:
        """Return the unaccepted differing users by broker id, and a warning for each broker that was not compared.

        A broker that cannot be asked keeps its last result. Raises NodeRequestError if the log cannot be read.
        """
        image, found, gaps = await read_image(), {}, []
        for broker in list(image.brokers.values()) if image.scram else ():
            start = broker.id, broker.epoch
            if broker.is_migrating_zk_broker or broker.fenced or self._wrong.get(start) == []:
                continue
            result = await _lasting_differences(broker.id, read_image, read_users)
            if isinstance(result, str):
                gaps.append(_not_compared(broker.id, result))
            else:
                self._wrong[start] = result
            if self._wrong.get(start) and not self._acceptances.accepts(finding_id(WRONG_USERS, str(broker.id))):
                found[broker.id] = self._wrong[start]
        return found, gaps


async def _lasting_differences(broker_id: int, read_image: ReadImage, read_users: ReadUsers) -> list[str] | str:
    """Return the users that differ at every query for CHANGE_IN_FLIGHT_S, or the reason why that is not known."""
    wrong: set[str] | None = None

    async def query() -> list[str] | str:
        nonlocal wrong
        in_log = users_in_log(await read_image())
        try:
            if (shown := await read_users(broker_id)) is None:
                return "DescribeUserScramCredentials is rejected"
        except NodeRequestError as error:
            return str(error)
        candidates = in_log.keys() | shown.keys() if wrong is None else wrong
        wrong = {user for user in candidates if in_log.get(user) != shown.get(user)}
        return sorted(wrong)

    return await async_poll(
        query,
        CHANGE_IN_FLIGHT_S,
        until=lambda result: isinstance(result, str) or not result,
        interval_s=QUERY_INTERVAL_S,
    )


def _not_compared(broker_id: int, reason: str) -> Finding:
    return Finding(
        Code.NOT_COMPARED,
        Severity.WARNING,
        f"the SCRAM users of broker {broker_id}",
        f"are not compared with the metadata log: {one_line(reason)}",
        "give the plan a `broker_command_config` with Describe on the cluster, on a host that reaches the broker",
        f"{Code.NOT_COMPARED}:scram:{broker_id}",
    )
