"""pykraft turns environment variables into the same settings as Kafka's KafkaDockerWrapper."""

import subprocess
from pathlib import Path
from random import Random

import pytest

from pykraft.cli.container.environment import ROOT, read_environment
from pykraft.lab import jars
from tests.support.jvm import quick_java

SOURCE = Path(__file__).parent / "DockerWrapperOracle.java"
TIMEOUT_S = 120
ENVIRONMENTS = 300
WORDS = ("NUM", "PARTITIONS", "LISTENER", "NAME", "SCRAM", "256", "lower", "A.B", "X-Y")
OTHERS = (
    "CLUSTER_ID",
    "PATH",
    "MY_KAFKA_NODE_ID",
    "KAFKA_NUM_PARTITIONS",
    "KAFKA_VERSION",
    "KAFKA_HEAP_OPTS",
    "KAFKA_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_HOSTNAME",
    "KAFKA_LOG4J_ROOT_LOGLEVEL",
    "KAFKA_LOG4J_LOGGERS",
    "KAFKA_TOOLS_LOG4J_LOGLEVEL",
)
VALUES = (
    "",
    "1",
    " a ",
    "a=b:c",
    "'quoted'",
    "Jürgen 日本",
    r"RULE:^CN=(\w+)$/$1/",
    r"C:\\data\tx",
    r"\u00e9",
    'required \\\n    username="a" \\\n    password="b";\n',
    "first\nsecond=line",
    "${env:NAME}",
    "a\r\n",
    "# no comment",
)


def environment(rng, words):
    names = {
        "KAFKA" + "".join("_" * rng.choice((1, 1, 1, 2, 3, 4, 5)) + word for word in rng.sample(words, size))
        for size in (1, 3, 5)
    }
    return {name: rng.choice(VALUES) for name in (*sorted(names), *rng.sample(OTHERS, 4))}


@pytest.mark.sample("4.4.0")
@pytest.mark.parametrize("version", ["3.9.1", "4.4.0"])
def test_environment_variables_combine_with_a_mounted_file_as_in_kafkas_image(tmp_path, version):
    rng = Random(1)
    # 3.9 also removes KAFKA_ from the middle of a name; no setting has that word.
    words = WORDS if version == "3.9.1" else (*WORDS, "KAFKA")
    cases = [environment(rng, words) for _ in range(ENVIRONMENTS)]
    for directory in ("mounted", "mnt/shared/config"):
        (tmp_path / directory).mkdir(parents=True)
        (tmp_path / directory / "server.properties").write_text("num.partitions=7\nnode.id=4")
    lines = (
        " ".join(f"{name.encode().hex()}={value.encode().hex()}" for name, value in each.items()) for each in cases
    )
    done = subprocess.run(
        [*quick_java(), "-cp", jars.ensure(version), SOURCE, tmp_path],
        input="\n".join(lines),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    for case, line in zip(cases, done.stdout.splitlines(), strict=True):
        theirs = dict([bytes.fromhex(half).decode() for half in word.split("=")] for word in line.split())
        assert read_environment(case | {ROOT: str(tmp_path)}).properties == theirs, case
