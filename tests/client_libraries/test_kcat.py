"""kcat lists, produces, consumes and joins a group."""

import json
import shutil
import subprocess

import pytest

pytestmark = pytest.mark.skipif(shutil.which("kcat") is None, reason="kcat is not installed")


def kcat(target, *arguments, stdin=""):
    command = ["kcat", "-b", target.bootstrap_servers, "-X", "fetch.wait.max.ms=20", *arguments]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=90, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_kcat_lists_brokers_and_partitions(target):
    topic = target.create_topic(assignment=[[2, 3]])
    listed = json.loads(kcat(target, "-L", "-J", "-t", topic))
    assert {each["id"]: each["name"] for each in listed["brokers"]} == {n: target.broker(n).address for n in (1, 2, 3)}
    replicas = [{"id": 2}, {"id": 3}]
    assert listed["topics"][0]["partitions"] == [{"partition": 0, "leader": 2, "replicas": replicas, "isrs": replicas}]


@pytest.mark.parametrize("compression", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_kcat_produces_and_consumes(target, compression):
    topic, value = target.create_topic(), "v" * 200
    kcat(target, "-P", "-t", topic, "-K:", "-H", "h=1", "-z", compression, stdin=f"a:{value}\nb:{value}\n")
    consumed = kcat(target, "-C", "-t", topic, "-c2", "-f", "%o %k %h %s\n")
    assert consumed == f"0 a h=1 {value}\n1 b h=1 {value}\n"


def test_kcat_queries_offsets(target):
    topic = target.create_topic()
    kcat(target, "-P", "-t", topic, stdin="a\nb\nc\n")
    assert kcat(target, "-Q", "-t", f"{topic}:0:-1") == f"{topic} [0] offset 3\n"
    assert kcat(target, "-Q", "-t", f"{topic}:0:1") == f"{topic} [0] offset 0\n"
    assert kcat(target, "-C", "-t", topic, "-o", "-1", "-e") == "c\n"


def test_kcat_continues_from_the_offsets_of_its_group(target, name):
    topic = target.create_topic()
    for text in ("a\nb\n", "c\nd\n"):
        kcat(target, "-P", "-t", topic, stdin=text)
        assert kcat(target, "-G", name, "-X", "auto.offset.reset=earliest", "-c2", topic) == text
