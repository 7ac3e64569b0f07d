"""pytest's summary names a keyword in a mark for real brokers that is neither an option nor one of Kafka's settings."""

import os
import re
import subprocess
import sys

import pytest

from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import RELEASES
from pykraft.testing.plugin.unused_marks import notes_on_keywords

MARKS = ["kafka_migration", "kafka_cluster", "kafka_broker"]
USERS_TESTS = """
from contextlib import nullcontext
import pytest

@pytest.fixture
def no_nodes(monkeypatch):
    monkeypatch.setattr("pykraft.testing.migration.start.real_migration", lambda *_: nullcontext(type("M", (), {})()))

@pytest.mark.kafka_migration(brokers=3, kafka_version="3.6.2", num_io_threads=2)
def test_runs(no_nodes, kafka_migration): pass

@pytest.mark.kafka_migration(simulate=True)
def test_skipped_without_java(kafka_migration): pass

@pytest.mark.skip
@pytest.mark.kafka_migration(simulate=True)
def test_skipped_by_its_author(kafka_migration): pass
"""


def notes(name, **keywords):
    return list(notes_on_keywords(getattr(pytest.mark, name)(**keywords).mark))


@pytest.mark.parametrize("name", MARKS)
def test_only_the_unknown_keyword_of_a_mark_gets_a_note(name):
    (note,) = notes(name, release="3.9", num_brokers=3, num_partitions=3, fresh=True)
    assert note.startswith(f"num_brokers= in @pytest.mark.{name} ")


@pytest.mark.parametrize(("word", "meant"), [("like_kafak", "like_kafka"), ("num_io_thread", "num_io_threads")])
def test_the_note_on_a_misspelt_keyword_suggests_the_option_or_setting(word, meant):
    (note,) = notes("kafka_migration", **{word: 1})
    assert f"did you mean {meant}" in note


@pytest.mark.parametrize("separator", "._")
def test_no_setting_of_any_supported_release_gets_a_note(separator):
    keys = {key for release in RELEASES for key in broker_definitions(release)} | {
        "super.users",
        "config.providers.file.class",
        "listener.name.internal.ssl.key.password",
        "listener.name.internal.scram-sha-256.sasl.jaas.config",
        "authorizer.zookeeper.url",
        "kafka.csv.metrics.dir",
        "metrics.jmx.exclude",
        "rlmm.config.remote.log.metadata.topic.replication.factor",
    }
    assert {"cordoned.log.dirs", "zookeeper.clientCnxnSocket"} < keys
    assert notes("kafka_cluster", **{key.replace(".", separator): 1 for key in keys}) == []


@pytest.mark.integration
def test_the_summary_names_a_wrong_option_of_a_passed_test_and_of_one_that_is_skipped_without_java(tmp_path):
    (tmp_path / "test_it.py").write_text(USERS_TESTS)
    without_java = {name: value for name, value in os.environ.items() if name != "JAVA_HOME"} | {"PATH": str(tmp_path)}
    command = [sys.executable, "-m", "pytest", "-q", "-rs", "-W", "error"]
    done = subprocess.run(command, cwd=tmp_path, env=without_java, capture_output=True, text=True)
    assert (done.returncode, "1 passed, 2 skipped" in done.stdout) == (0, True), done.stdout
    assert re.findall(r"::(\w+): (\w+)= ", done.stdout) == [
        ("test_runs", "kafka_version"),
        ("test_skipped_without_java", "simulate"),
    ]
    assert re.search(r"SKIPPED .*cannot run here.*simulated=True", done.stdout), done.stdout
