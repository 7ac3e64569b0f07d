"""Tests the thread in which simulated brokers run."""

import pytest

from pykraft.broker.background import BackgroundLoop
from pykraft.common.node_thread import NodeThread
from tests.support.waiting import until


def test_an_interrupt_during_the_start_of_a_loop_leaves_no_thread(monkeypatch):
    threads, start = [], NodeThread.start

    def start_and_interrupt(thread):
        start(thread)
        threads.append(thread)
        raise KeyboardInterrupt

    monkeypatch.setattr(NodeThread, "start", start_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        BackgroundLoop("interrupted")
    until(lambda: not threads[0].is_alive(), "the thread has ended", deadline_s=30)
