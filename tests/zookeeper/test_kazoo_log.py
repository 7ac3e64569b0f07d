"""An outage of ZooKeeper is logged once a minute with its reason, however often kazoo tries to connect."""

import logging
import ssl
from types import SimpleNamespace

from pykraft.zookeeper import kazoo_log


def test_a_lasting_outage_is_logged_once_a_minute_with_its_tls_failure(monkeypatch, caplog):
    times_s = iter([0, 59, 60, 119, 120])
    monkeypatch.setattr(kazoo_log, "real_time", SimpleNamespace(monotonic=lambda: next(times_s)))
    outage = kazoo_log.OutageLog(logging.getLogger(__name__), "zk:2181")
    counts = []
    for error in [ssl.SSLEOFError(), *[ConnectionRefusedError("refused")] * 4]:
        error.reason = None
        outage.warning("Connection dropped: %s", error)
        counts.append(len(caplog.messages))
    assert counts == [1, 1, 2, 2, 3]
    assert caplog.messages[-1].endswith(f"120 s: {outage.tls_failure}")


def test_kazoos_error_messages_are_logged_unchanged(caplog):
    kazoo_log.OutageLog(logging.getLogger(__name__), "zk:2181").error("xid %d is unknown", 7)
    assert caplog.record_tuples == [(__name__, logging.ERROR, "xid 7 is unknown")]
