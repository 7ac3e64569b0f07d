"""Chaos runs detect known Kafka client bugs in the affected client release.

A fixed release or another client library serves as the control. No broker response is edited to provoke a bug. The
clients are installed from their package registries into a temporary directory.
"""

import shutil
import subprocess
import sys

import pytest

from pykraft.lab import jars
from tests.chaos.runs import HERE, java_application, kinds, verdict_of
from tests.lab.helpers import ensure_more

pytestmark = [pytest.mark.nightly, pytest.mark.integration]
PATIENCE = ("--catch-up", 20)
OLD_PYTHON = "python3.11"
"""The newest Python for which all of the affected releases have wheels."""


def releases(affected, fixed, *found):
    """Parametrize a test with two client releases: `affected` expects the findings `found`, and `fixed` none."""
    return pytest.mark.parametrize(
        ("release", "expected"), [(affected, set(found)), (fixed, set())], ids=[affected, fixed]
    )


def findings(directory, application, *options, **environment):
    """Return the findings of a run, apart from the records that a producer gives up when it crashes or stalls."""
    return verdict_of(directory, application, "--allow", "abandoned", *options, **environment)["findings"]


def application_with(directory, requirements, *words):
    """Return the command that runs the Python application in a new environment with these `requirements`."""
    # pyenv has a shim for each release, which fails if that release is not active.
    if subprocess.call([program(OLD_PYTHON), "-V"]):
        pytest.skip(f"needs {OLD_PYTHON}")
    subprocess.run([OLD_PYTHON, "-m", "venv", "--without-pip", directory / "client"], check=True)
    python = directory / "client/bin/python"
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--only-binary", ":all:"]
    subprocess.run([*install, *requirements], check=True)
    return [python, HERE / "application.py", *words]


def program(name):
    return shutil.which(name) or pytest.skip(f"needs {name}")


@releases("3.0.5", "3.0.6", "stalled")
def test_kafka_python_3106_an_idle_consumer_stops_after_a_change_of_the_leader(tmp_path, release, expected):
    found = findings(
        tmp_path,
        application_with(tmp_path, [f"kafka-python=={release}", "confluent-kafka"], "confluent+kafka-python"),
        "--schedule",
        "leader-changes",
        *PATIENCE,
        INTERVAL_S=1,
    )
    assert kinds(found) == expected


@pytest.mark.oracle
@pytest.mark.parametrize(("release", "expected"), [("3.0.0", True), ("3.1.0", False)])
def test_kafka_13488_a_producer_stops_when_a_topic_returns_with_a_lower_epoch(tmp_path, release, expected):
    client = ensure_more(jars.DEFAULT_VERSION, f"clients-{release}", [("org.apache.kafka", "kafka-clients", release)])
    options = ("--schedule", "recreated-topic", "--override", "auto.create.topics.enable=false", *PATIENCE)
    [run] = verdict_of(tmp_path, java_application(tmp_path, client), *options, topic="orders:1")["runs"]
    # The producer falls silent, and on the wire that leaves the kind unchecked.
    assert any("'shop' sent nothing" in (each["reason"] or "") for each in run["checks"]) == expected


@releases("2.2.0", "2.3.0", "crashed")
def test_librdkafka_3584_a_producer_crashes_if_the_broker_rejects_a_retry(tmp_path, release, expected):
    found = findings(
        tmp_path,
        application_with(tmp_path, [f"confluent-kafka=={release}"], "confluent"),
        "--schedule",
        "lost-responses",
        "--duration",
        4,
        topic="orders:1",
        PRODUCER={"batch.num.messages": 1},
    )
    assert kinds(found) == expected


@pytest.mark.parametrize(("consumer", "expected"), [("aiokafka", {"stalled"}), ("confluent", set())])
def test_aiokafka_456_a_client_never_returns_to_the_bootstrap_address(tmp_path, consumer, expected):
    found = findings(
        tmp_path,
        application_with(tmp_path, ["aiokafka==0.15.0", "confluent-kafka"], f"confluent+{consumer}"),
        "--schedule",
        "new-addresses",
        *PATIENCE,
    )
    assert kinds(found) == expected


@releases("2.4.0", "2.8.0", "stalled")
def test_librdkafka_4796_a_producer_keeps_a_stale_leader_if_brokers_report_no_leader_epoch(tmp_path, release, expected):
    found = findings(
        tmp_path,
        application_with(tmp_path, [f"confluent-kafka=={release}"], "confluent"),
        "--schedule",
        "rolling-upgrade",
        "--duration",
        12,
        *PATIENCE,
    )
    assert kinds(found) == expected


@releases("1.41.2", "1.41.3", "crashed")
def test_sarama_2664_sends_fail_if_one_broker_returns_empty_metadata(tmp_path, release, expected):
    source, go = shutil.copytree(HERE / "go", tmp_path / "go"), program("go")
    for words in ("mod init application", f"get github.com/IBM/sarama@v{release}", "build -mod=mod"):
        subprocess.run([go, *words.split()], cwd=source, check=True)
    steps = (f'[[step]]\nat_s = {5 * n - 4}\nfault = "empty_metadata"\nbroker = {n}\nfor_s = 4\n' for n in (1, 2, 3))
    (tmp_path / "empty.toml").write_text("".join(steps))
    assert kinds(findings(tmp_path, [source / "application"], "--schedule", "empty.toml")) == expected


@releases("2.6.0", "2.6.1", "stalled")
def test_librdkafka_4616_a_consumer_stalls_after_requesting_the_end_offset_from_a_follower(tmp_path, release, expected):
    """The application triggers the bug by seeking to the end.

    The bug report triggers it through retention. That does not work here: Kafka's OFFSET_OUT_OF_RANGE response has no
    high watermark, so the client would return to the leader first.
    """
    selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
    options = ("--schedule", "backlog", "--racks", "a,b,c", "--override", selector, "--allow", "skipped")
    found = findings(
        tmp_path,
        application_with(tmp_path, [f"confluent-kafka=={release}"], "confluent", "jumps"),
        *options,
        *PATIENCE,
        CONSUMER={"client.rack": "b"},
    )
    assert kinds(found) == expected


@pytest.mark.parametrize(("release", "expected"), [("0.12.0", True), ("0.13.0", False)])
def test_aiokafka_1134_a_producer_keeps_retrying_a_dead_transaction_coordinator(tmp_path, release, expected):
    [run] = verdict_of(
        tmp_path,
        application_with(tmp_path, [f"aiokafka=={release}", "confluent-kafka"], "aiokafka+confluent"),
        "--schedule",
        "transaction-failover",
        *PATIENCE,
        PRODUCER={"transactional_id": "shop"},
    )["runs"]
    # The coordinator stays away for 15 s, and is replaced after 3 s. The affected release goes on once it is back.
    assert (run["figures"]["longest_pause_s"] > 14) == expected


@pytest.mark.parametrize(("client", "expected"), [("aiokafka", True), ("confluent", False)])
def test_aiokafka_1080_a_client_lets_its_sasl_sessions_expire(tmp_path, client, expected):
    options = ("--schedule", "expired-sessions", "--security", "sasl_plaintext", *PATIENCE)
    application = application_with(tmp_path, ["aiokafka==0.15.0", "confluent-kafka"], client)
    [run] = verdict_of(tmp_path, application, *options)["runs"]
    assert any("'shop' did not authenticate again" in each for each in run["notes"]) == expected


@releases("1.11.0", "1.16.0", "crashed")
def test_platformatic_120_a_consumer_mishandles_a_fetch_that_ends_in_a_partial_batch(tmp_path, release, expected):
    source = shutil.copytree(HERE / "node", tmp_path / "node")
    install = [program("npm"), "install", "--silent", "--ignore-scripts", "--prefix", source]
    subprocess.run([*install, f"@platformatic/kafka@{release}"], check=True)
    application = [program("node"), source / "application.mjs"]
    assert kinds(findings(tmp_path, application, "--schedule", "backlog", topic="orders:1")) == expected
