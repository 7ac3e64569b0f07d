"""Random faults, transactions and failovers, after each of which the page must agree with the commands and the fixture.

Afterwards, the rule that the page offers for each kind of failed request is tried in a second run.
"""

import re
from contextlib import suppress
from html import unescape
from random import Random

import pytest
from msgspec.structs import replace

from pykraft.common.address import HostPort
from pykraft.journal.request import is_at_broker
from pykraft.protocol.errors import error_name
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.testing import cluster, kafka_migration
from pykraft.toolkit.ui.conversation_page import ConversationPage
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.page import Reading
from pykraft.transport import BlockingConnection, FrameError
from tests.chaos import wire
from tests.support.in_process import run
from tests.support.profile import MANY_EXAMPLES, seeds
from tests.support.waiting import eventually, until
from tests.toolkit.ui.live_pages import cells, opened, shown_status, status, summary, transact

pytestmark = [pytest.mark.integration, pytest.mark.expiry]

TOPICS = {"t": [[1, 2], [2, 3], [3, 1]], "single": [[3]]}
PARTITIONS = [(topic, number) for topic, replicas in TOPICS.items() for number in range(len(replicas))]
VERDICT = r"No problem found|\d+ problems?|Cannot tell"
FAULTS = {"error": "KAFKA_STORAGE_ERROR"}, {"close": True}, {"error": "NOT_LEADER_OR_FOLLOWER"}


def agree(shown, expected, what):
    """Wait until the page shows what the command or the fixture says now."""

    def check():
        assert shown() == expected(), what

    eventually(check, poll_s=0.2)


def new_cluster():
    return cluster(brokers=3, controllers=3, offsets_topic_num_partitions=1, **wire.PATIENT)


def set_up(c):
    for topic, assignments in TOPICS.items():
        c.create_topic(topic, assignments=assignments)
    wire.coordinator(c.broker(1))


class Story:
    """Changes a cluster at random, and keeps its own account of the group's commits."""

    def __init__(self, c, rng):
        self.c, self.rng, self.commits, self.down = c, rng, {}, None
        set_up(c)
        for topic in TOPICS:
            self.commit(topic, 0, 0)

    def leaders(self):
        return {each: wire.state(self.c, *each).leader for each in PARTITIONS}

    def running(self):
        return self.c.broker(self.rng.choice([each for each in self.c.brokers if each != self.down]))

    def commit(self, topic, partition, offset):
        def is_done():
            if (coordinator := wire.coordinator(self.running())) == self.down:
                return False
            return wire.commit(self.c.broker(coordinator), offset, topic=topic, partition=partition) == "NONE"

        until(is_done)
        self.commits[topic, partition] = offset

    def produce(self):
        for topic, partition in [each for each, leader in self.leaders().items() if leader >= 0]:
            for _ in range(self.rng.randrange(1, 4)):
                self.c.produce(topic, "x", partition=partition)

    def transact(self):
        if self.down is not None:  # The transactions' topic needs three brokers.
            self.lose_or_start_broker()
        for commits in self.rng.sample([True, False], 2):
            transact(self.c, "t", [b"x"] * 3, commits=commits, partition=self.rng.randrange(3))

    def consume(self):
        if records := self.c.records("t"):
            record = self.rng.choice(records)
            self.commit("t", record.partition, record.offset + 1)

    def delete_records(self):
        if records := self.c.records("t"):
            record = self.rng.choice(records)
            self.c.inject("delete_records", topic="t", partition=record.partition, before=record.offset + 1)

    def lose_or_start_broker(self):
        if self.down is None:
            self.down = self.rng.choice([1, 2, 3, 3])
            self.c.broker(self.down).kill()
            self.c.fence(self.down)
        else:
            self.c.broker(self.down).restart()
            self.down = None
            until(lambda: self.c.read(is_in_sync))

    def fail_over(self):
        killed = self.c.kill_leader()
        self.c.wait_leader(other_than=killed)
        killed.start()

    def fail_requests(self):
        """Send requests that fail by a rule, or because they go to the wrong broker."""
        for api, send in (("Produce", lambda *to, **where: wire.produce(*to, b"x", **where)), ("Fetch", wire.fetch)):
            rule = self.c.on(api, client_id="test", **self.rng.choice(FAULTS))
            for _ in range(3):
                with suppress(FrameError, ConnectionError):
                    send(self.running(), topic="t", partition=self.rng.randrange(3))
            assert rule.applied
        wire.commit(self.running(), 0, group="other", topic="missing")

    def lag(self):
        if min(self.leaders().values()) < 0:
            return "unknown"
        records = [(topic, each) for topic in TOPICS for each in self.c.records(topic)]
        return str(sum(each.offset >= self.commits.get((topic, each.partition), 0) for topic, each in records))


def is_in_sync(image):
    return all(not each.is_under_replicated for t in image.topics_by_name.values() for each in t.partitions.values())


def diagnosed(handle):
    """Return the verdict of `log diagnose` on the active controller's log, and each finding with its repair."""
    printed = run("log", "diagnose", handle.data_directory).output
    found = re.findall(r"^(\S.*)\n(?:  \w+s: .*\n)?  Repair: (.*)", printed, re.MULTILINE)
    assert len(found) == printed.count("Repair: ")
    return re.search(VERDICT, printed)[0], sorted((text, repair.replace("`", "")) for text, repair in found)


def shown_diagnosis(page):
    text, items = page.locator("main").evaluate(
        """(main) => [main.innerText, [...main.querySelectorAll(".problems li")]
            .map((item) => [item.firstChild.innerText, item.lastChild.innerText])]"""
    )
    found = [
        (re.sub("^(Risk|Over): ", "", what), re.sub(r" History of broker \d+$|`", "", repair)) for what, repair in items
    ]
    verdict = re.search(VERDICT, text)
    return verdict and verdict[0], sorted(found)


@pytest.mark.parametrize("seed", seeds(1, nightly=6))
def test_the_pages_of_a_cluster_agree_with_the_fixture_and_offer_exact_rules(seed, open_page):
    rng = Random(seed)
    with new_cluster() as c, opened(open_page, c, "?opened=t") as page:
        story, clients = Story(c, rng), open_page(page.url.partition("?")[0] + "?page=clients")
        steps = [Story.transact, Story.consume, Story.delete_records, Story.fail_over, Story.fail_requests]
        steps += [Story.lose_or_start_broker] * 2
        for step in [Story.produce, *rng.sample(steps, len(steps)), *rng.choices([Story.produce, *steps], k=3)]:
            step(story)
            what = f"after {step.__name__}"
            agree(lambda: cells(clients, "g").all_inner_texts()[3:4], lambda: [story.lag()], f"the lag {what}")
            agree(
                page.locator(".opened tbody td:nth-child(2)").all_inner_texts,
                lambda: [str(leader) for (topic, _), leader in story.leaders().items() if topic == "t"],
                f"the leaders {what}",
            )
            agree(lambda: shown_diagnosis(page), lambda: diagnosed(c), f"the diagnosis {what}")
        clients.goto("about:blank")
        names = c.read(lambda image: {key: each.name for key, each in image.topics_by_id.items()})
        failures = offered_rules(c, names)
    assert {"Produce", "Fetch", "OffsetCommit"} <= {request.api for request, _ in failures}
    with new_cluster() as c:
        set_up(c)
        for request, text in failures:
            try_rule(c, request, text, names)


@pytest.mark.parametrize("seed", seeds(1, nightly=6))
def test_the_migration_tab_agrees_with_the_status_and_offers_exact_rules(seed, open_page):
    rng = Random(seed)

    def fail_over():
        killed = m.controller.kill_leader()
        m.controller.wait_leader(other_than=killed)
        yield
        m.controllers.start()

    def hold_writes():
        rule = m.controller.on_zookeeper("multi", hold=True, times=None)
        m.controller.create_topic("held")
        yield
        rule.remove()

    def lose_broker():
        broker = rng.choice(m.brokers)
        broker.shut_down()
        yield
        broker.start()

    def fail_requests():
        rules = [
            m.controller.on(api, broker=rng.choice([1, 2]), **fault)
            for api, fault in (
                ("UpdateMetadata", {"error": "STALE_BROKER_EPOCH"}),
                ("BrokerHeartbeat", {"error": "NOT_CONTROLLER"}),
            )
        ]
        m.controller.create_topic("failed")
        for rule in rules:
            rule.wait(timeout_s=60)
        yield

    def rest(what):
        agree(lambda: shown_status(page), lambda: summary(status(m)), f"the stages {what}")
        agree(lambda: shown_diagnosis(page), lambda: diagnosed(m.controller), f"the diagnosis {what}")

    options = {"simulated": True, "controllers": 3, "topics": {"orders": 2}, "broker_session_timeout_ms": 120_000}
    with kafka_migration(**options) as m:
        m.advance("quorum")
        with opened(open_page, m.controller, "?tab=migration") as page:
            rest("before the copy")
            m.advance("dual-write")
            # Each status takes seconds while writes are held, and test_present.py has that case.
            faults = [fail_over, lose_broker, fail_requests, *([hold_writes] if MANY_EXAMPLES else [])]
            for fault in rng.sample(faults, len(faults)):
                for _ in fault():
                    rest(f"during {fault.__name__}")
            failures = offered_rules(m.controller, {})
            m.advance(stage := rng.choice(["kraft-brokers", "finalized"]))
            rest(f"at {stage}")
    assert {"UpdateMetadata", "BrokerHeartbeat"} <= {request.api for request, _ in failures}
    with kafka_migration(**options) as m:
        m.advance("dual-write")
        for request, text in failures:
            try_rule(m.controller, request, text, {})


def test_a_rule_is_judged_by_its_own_topic_of_a_fetch():
    """A follower's Fetch also has partitions whose offsets a second cluster lacks, and topics that it lacks."""
    topics = [
        FetchTopic(topic=name, partitions=[FetchPartition(partition=0, fetch_offset=9)]) for name in ("t", "missing")
    ]
    header = RequestHeaderData(request_api_key=1, request_api_version=12, correlation_id=1, client_id="follower")
    with new_cluster() as c:
        set_up(c)
        rule = c.on("Fetch", client_id="follower", topic="missing", error="UNKNOWN_LEADER_EPOCH")
        send_frame(c.broker(1).address, encode_request(header, FetchRequestData(topics=topics, max_wait_ms=0)))
        rule.wait(timeout_s=60)
        [hit] = rule.requests
        assert (outcome(hit), fetch_error(c, hit, rule.match)) == ("OFFSET_OUT_OF_RANGE", "UNKNOWN_LEADER_EPOCH")


def outcome(request):
    return request.errors[0] if request.answer is not None else "no response"


def offered_rules(handle, topic_names):
    """Return a failed request of each kind with the rule that the page offers for it."""
    requests = [each for each in handle.journal if each.duration_s is not None]
    page = ConversationPage(Reading("journal"))
    page.topic_names.update(topic_names)
    page.read(requests, lambda: None)
    kinds = {
        (each.api, outcome(each), is_at_broker(each), each.at_standby, re.sub(r"\d", "", each.client_id or "")): number
        for number, each in enumerate(requests)
        if each.answer is None or each.errors
        if each.sent.is_incoming or each.sent.broker_id is not None  # Another controller lists its side of the others.
    }
    shown = {number: to_html(page.show({"at": str(number)}).nodes) for number in kinds.values()}
    return [
        (requests[at], unescape(re.search("As a rule</dt><dd><code>(.*?)<", text)[1])) for at, text in shown.items()
    ]


def try_rule(c, request, text, topic_names):
    """Add a rule to a healthy cluster, and check that it spares similar requests and fails this one as before."""
    rule, mark = eval(text, {"c": c}), c.journal.last_number
    if not request.sent.is_incoming:
        c.create_topic(f"provoked-{mark}")
        c.delete_topic(f"provoked-{mark}")
    elif is_at_broker(request):
        frame = with_names(request, topic_names)
        send_frame(c.broker(request.node_id).address, with_names(request, topic_names, client_id="bystander"))
        if request.client_id == "test":
            for partition in set(range(3)) - {rule.match.partition} if request.api in ("Produce", "Fetch") else ():
                wire.produce(c.broker(request.node_id), b"x", partition=partition)
                wire.fetch(c.broker(request.node_id), partition=partition)
            assert not rule.applied, text
        send_frame(c.broker(request.node_id).address, frame)
    else:
        node_id = request.node_id if "controllers[" in text else c.node_id
        send_frame(c.controllers[node_id].address, request.sent.frame)
    rule.wait(timeout_s=60)
    [hit] = rule.requests
    found = outcome(hit)
    if hit.api == "Fetch" and hit.answer is not None and rule.match.topic is not None:
        found = fetch_error(c, hit, rule.match)
    assert (hit.api, hit.broker, found) == (request.api, request.broker, outcome(request)), text
    assert is_at_broker(hit) == is_at_broker(request), text
    assert hit.client_id == request.client_id or not is_at_broker(request), text
    rule.remove()


def fetch_error(c, request, match):
    """Return the error of a rule's topic and partition. The others of a recorded Fetch can fail in another cluster."""
    names = c.read(lambda image: {key: each.name for key, each in image.topics_by_id.items()})
    [error] = {
        error_name(each.error_code)
        for topic in request.response.responses
        if (topic.topic or names[topic.topic_id]) == match.topic
        for each in topic.partitions
        if match.partition in (None, each.partition_index)
    }
    return error


def with_names(request, topic_names, **header):
    """Return a request's frame for another cluster: a Fetch names its topics and has no session."""
    message, header = request.message, replace(request.header, **header)
    if request.api == "Fetch":
        topics = [replace(each, topic=each.topic or topic_names[each.topic_id]) for each in message.topics]
        message = type(message)(topics=topics, max_wait_ms=0)
        header = replace(header, request_api_version=12)
    return encode_request(header, message)


def send_frame(address, frame):
    with BlockingConnection(*HostPort.parse(address), "", 10) as connection, suppress(FrameError, OSError):
        connection.send_frame(frame)
        connection.receive()
