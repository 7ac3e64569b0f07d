"""A client of the HTTP control interface that `pykraft controller --control` serves."""

import http.client
import json
from typing import Any, Final

from pykraft.common.address import HostPort
from pykraft.common.documents import decode_json
from pykraft.errors import PykraftError

CONNECT_TIMEOUT_S: Final = 10.0


class ControlRequestError(PykraftError):
    """The control interface rejected a request, or cannot be reached."""


def send(address: tuple[str, int], method: str, path: str, body: object = None, token: str | None = None) -> Any:
    """Send a request and return the decoded JSON response. Raises ControlRequestError."""
    host, port = address
    headers = {} if token is None else {"Authorization": f"Bearer {token}"}
    connection = http.client.HTTPConnection(host or "localhost", port, timeout=CONNECT_TIMEOUT_S)
    try:
        connection.connect()
        connection.sock.settimeout(None)  # A request with wait_s is a long poll.
        connection.request(method, path, json.dumps(body) if body else None, headers)
        response = connection.getresponse()
        content = decode_json(response.read(), json.loads)
    except (OSError, http.client.HTTPException, ValueError) as error:
        raise ControlRequestError(
            f"no control interface at {HostPort(host, port)}: {error}; start the controller with --control,"
            " and give that address, not the one of a Kafka listener"
        ) from error
    finally:
        connection.close()
    if response.status != http.client.OK:
        instead = f"; there is {json.dumps(content['instead'])}" if "instead" in content else ""
        raise ControlRequestError(f"{content['error']}{instead}")
    return content
