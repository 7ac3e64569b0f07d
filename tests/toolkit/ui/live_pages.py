"""Reads the pages of running clusters, and drives the clusters that they show."""

import json
import re
from contextlib import contextmanager

from confluent_kafka import Producer

from tests.support.in_process import run


@contextmanager
def opened(open_page, handle, query=""):
    """Yield the page of a test's controller or cluster, and leave it before the cluster ends."""
    page = open_page(handle.ui() + query)
    yield page
    page.goto("about:blank")


def cells(page, name):
    """Return the cells of the row that begins with `name` in a table of the clients page."""
    return page.locator(".clients tr", has=page.get_by_role("cell", name=name, exact=True)).first.locator("td")


def rule_of(page):
    return page.locator("dt:text-is('As a rule') + dd")


def transact(c, topic, values, *, commits, partition=0):
    """Write the values in one transaction, and commit or abort it."""
    producer = Producer({"bootstrap.servers": c.bootstrap_servers, "transactional.id": "shop", "log_level": 0})
    producer.list_topics(topic, timeout=60)
    producer.init_transactions(60)
    producer.begin_transaction()
    for value in values:
        producer.produce(topic, value, partition=partition)
    producer.flush(60)
    (producer.commit_transaction if commits else producer.abort_transaction)(60)


def status(m):
    """Return the result of `pykraft migration status --json`."""
    words = "--bootstrap-controller", m.controller.address, "--zookeeper", m.zookeeper.address
    return json.loads(run("migration", "status", "--json", *words).output)


def shown_status(page):
    """Return the verdict and the state of each stage on the migration tab, in the words of `status`."""
    text = page.locator(".main").inner_text()
    verdict = re.search(r"The migration(?:'s status)? is (.*)", text)
    return verdict and verdict[1], re.findall(r"^([a-z-]+)\n(done|waiting|blocked|unknown)$", text, re.MULTILINE)


def summary(found):
    """Return the verdict and the state of each stage in the result of `status`."""
    return found["verdict"], [(each["stage"], each["state"]) for each in found["stages"]]
