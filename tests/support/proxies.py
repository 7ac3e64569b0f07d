"""HTTP proxies in tests: a closed one that no request to this machine may use, and requests that use none."""

import os
from urllib.request import ProxyHandler, build_opener

from pykraft.lab.ports import HOST, free_port

open_directly = build_opener(ProxyHandler({})).open
"""Like `urlopen`, but ignores the proxy of the machine on which the tests run."""


def behind_closed_proxy():
    """Return this process's environment, with HTTP and HTTPS directed to a proxy that refuses connections."""
    kept = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    return kept | dict.fromkeys(("http_proxy", "https_proxy"), f"http://{HOST}:{free_port()}")
