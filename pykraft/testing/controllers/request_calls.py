"""The methods with which a test injects faults into requests, and finds requests in the journal."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Literal, Never, overload

from pykraft.faults.errors import check_count
from pykraft.faults.mistakes import Explained, explained
from pykraft.faults.requests import Api, RequestRule, match_requests, request_rule
from pykraft.faults.rule import RuleT
from pykraft.journal.request import Request, RequestT, ResponseT
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.controllers.history import Mark
from pykraft.testing.controllers.searches import RequestSearch
from pykraft.testing.controllers.state import HandleState
lazy from pykraft.protocol.message import RequestMessage


class RequestCalls(Explained, ABC):
    """The fault rules and the request searches of a controller, a cluster, or the brokers of a simulated migration."""

    @abstractmethod
    def _state_for(self, api: Api | None) -> HandleState:
        """Return the rules and the journal. Raises FaultError if they never see this API."""

    @abstractmethod
    def _wait_for[T](self, found: Callable[[], T], timeout_s: float) -> T:
        """Call `found` after each request, and return its first true result, or its last after `timeout_s`."""

    def on(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]],
        *,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        topic: str | None = None,
        partition: int | None = None,
        when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
        times: int | None = 1,
        nth: int | None = None,
        every: int | None = None,
        probability: float | None = None,
        error: str | ErrorCode | None = None,
        delay_s: float = 0.0,
        hold: bool = False,
        drop: bool = False,
        close: bool = False,
        lose_response: bool = False,
        truncate: int | None = None,
        corrupt: Literal["crc", "length", "offset", "epoch"] | None = None,
        respond: Callable[[Request[RequestT, ResponseT]], ResponseT | None] | Mapping[str, object] | None = None,
        change: Callable[[Request[RequestT, ResponseT], ResponseT], ResponseT | None]
        | Mapping[str, object]
        | None = None,
        change_request: Callable[[Request[RequestT, ResponseT]], RequestT | None] | Mapping[str, object] | None = None,
        optional: bool = False,
        **fields: object,
    ) -> RequestRule[RequestT, ResponseT]:
        """Inject a fault into requests of an API: once, or `times` times (None: always).

        The rule applies to incoming requests, and to the requests that the controller sends to ZooKeeper-mode brokers.
        A rule of a quorum fires at whichever controller is active.

        `respond`, `change` and `change_request` take a function or a dictionary of fields. A function for `change` or
        `change_request` may edit the message in place and return None.

        Args:
            api: Kafka's name of the API, or its request class, which lets type checkers infer the message types.
            broker: Select the requests of the broker with this id.
            version: Select this version of the request.
            client_id: Select the requests of this client.
            topic: Select the requests that concern this topic.
            partition: Select those that concern this partition of `topic`.
            when: Select the requests for which `when(request)` is true.
            times: How often the rule fires; None for always.
            nth: Start firing at the nth match.
            every: Fire once per this many matches.
            probability: The chance that it fires on a match.
            optional: Whether the test passes although the rule has never fired.
            error: Respond with this error, or its name; only at `topic` and `partition` if these are given.
            delay_s: Wait this many seconds before the request is handled.
            hold: Hold the request until the rule's `release()`.
            drop: Never respond.
            close: Close the connection.
            lose_response: Let the request take effect, and then close the connection.
            truncate: Send this many bytes of the response, and close the connection.
            corrupt: Damage the records of a Fetch response in this way.
            respond: `respond(request)` returns the whole response.
            change: `change(request, response)` returns a changed response.
            change_request: `change_request(request)` returns a changed request.
            **fields: Select by the values of the request's fields; a dictionary stands for a struct, or for any element
                of an array.

        Only the first matching rule applies: rules with limited `times` come first, then older before newer. A rule
        that never applied fails the test at its end, unless the rule is `optional`.
        Raises FaultError, a ValueError, for an unknown name or contradictory options.

        >>> c.on("BrokerHeartbeat", broker=2, error="NOT_CONTROLLER")
        """
        options: dict[str, Any] = {
            "broker": broker,
            "version": version,
            "client_id": client_id,
            "when": when,
            "topic": topic,
            "partition": partition,
            "lose_response": lose_response,
            "times": times,
            "nth": nth,
            "every": every,
            "probability": probability,
            "error": error,
            "delay_s": delay_s,
            "hold": hold,
            "drop": drop,
            "close": close,
            "truncate": truncate,
            "corrupt": corrupt,
            "respond": respond,
            "change": change,
            "change_request": change_request,
        }
        return with_explained_wait(
            request_rule(self._state_for(api).rules, api, optional=optional, **options, **fields)
        )

    def mark(self) -> Mark:
        """Mark the current position in the history. A wait or search with `since=mark` ignores everything earlier.

        >>> m = c.mark()
        >>> c.fence(2)
        >>> c.wait_event("broker_unfenced", broker=2, since=m)
        """
        return self._state_for(None).history.mark()

    @overload
    def requests(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]] | None = None,
        *,
        since: Mark | str | None = None,
        error: str | ErrorCode | None = None,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
        **fields: object,
    ) -> list[Request[RequestT, ResponseT]]: ...
    @overload  # For Jedi, which does not infer type parameters through a union.
    def requests(  # type: ignore[overload-cannot-match]  # only Jedi reads this overload
        self, /, api: type[RequestMessage[RequestT, ResponseT]], **options: Never
    ) -> list[Request[RequestT, ResponseT]]: ...
    def requests(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]] | None = None,
        *,
        since: Mark | str | None = None,
        error: str | ErrorCode | None = None,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
        **fields: object,
    ) -> list[Request[RequestT, ResponseT]]:
        """Return the requests of an API so far, or `since` a mark, oldest first.

        `error` selects those with this error anywhere in the response; `"any"` is any error, or no response. The other
        options are as in `on`. Raises ControllerError if the journal has dropped a request that could match.
        """
        match = match_requests(api, broker=broker, version=version, client_id=client_id, when=when, **fields)
        return RequestSearch(self._state_for(api), match, since, error).so_far()

    @overload
    def wait_request(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]],
        *,
        timeout_s: float = 10.0,
        since: Mark | str | None = None,
        count: int = 1,
        error: str | ErrorCode | None = None,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
        **fields: object,
    ) -> Request[RequestT, ResponseT]: ...
    @overload  # For Jedi, which does not infer type parameters through a union.
    def wait_request(  # type: ignore[overload-cannot-match]  # only Jedi reads this overload
        self, /, api: type[RequestMessage[RequestT, ResponseT]], **options: Never
    ) -> Request[RequestT, ResponseT]: ...
    def wait_request(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]],
        *,
        timeout_s: float = 10.0,
        since: Mark | str | None = None,
        count: int = 1,
        error: str | ErrorCode | None = None,
        broker: int | None = None,
        version: int | None = None,
        client_id: str | None = None,
        when: Callable[[Request[RequestT, ResponseT]], bool] | None = None,
        **fields: object,
    ) -> Request[RequestT, ResponseT]:
        """Wait until a matching request has been handled, and return it. With `count=3`, wait for the third match.

        Without `since`, past requests match too. The other options are as in `requests`. On a timeout, the error lists
        the requests that arrived instead.
        """
        options: dict[str, Any] = {"broker": broker, "version": version, "client_id": client_id, "when": when, **fields}
        return self.wait_requests(api, timeout_s=timeout_s, since=since, count=count, error=error, **options)[-1]

    def wait_requests(
        self,
        /,
        api: str | type[RequestMessage[RequestT, ResponseT]] | None = None,
        *,
        timeout_s: float = 10.0,
        since: Mark | str | None = None,
        count: int = 1,
        error: str | ErrorCode | None = None,
        **options: Any,
    ) -> list[Request[RequestT, ResponseT]]:
        """Wait until `count` matching requests are handled, and return them. The options are as in `wait_request`."""
        check_count(count)
        search = RequestSearch(self._state_for(api), match_requests(api, **options), since, error)
        found = self._wait_for(partial(search.handled, count), timeout_s)
        if not found:
            raise search.timeout(count, timeout_s)
        return found


def with_explained_wait(rule: RuleT) -> RuleT:
    """Return the rule, whose `wait` now explains a wrong argument as the methods of a handle do."""
    vars(rule)["wait"] = explained(rule.wait)
    return rule
