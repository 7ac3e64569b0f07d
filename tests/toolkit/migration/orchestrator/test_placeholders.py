"""Placeholder values reach a migration plan's shell commands as literal text, or else the plan is refused."""

import json
import subprocess
import tomllib

import pytest

from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.executor import Executor
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError, parse_plan

MESSAGE = 'topic a$(touch hit) `touch hit`; touch hit\n    it\'s "quoted" \\ * {message} & ü'


def plan(notify="true", host="b1", properties="{id}.properties", restart="ssh {host} cat {properties}"):
    notify, host, properties, restart = (
        json.dumps(each, ensure_ascii=False) for each in (notify, host, properties, restart)
    )
    return parse_plan(f"""
        zookeeper = "zk:2181"
        notify = {notify}
        controllers = {{ properties = "c", restart = "true", check = "true", stop = "true", hosts = {{ 9 = "c" }} }}
        brokers = {{ properties = {properties}, restart = {restart}, check = "true", hosts = {{ 1 = {host} }} }}
    """)


async def notified(directory, notify):
    await Executor(PlannedCluster(plan(notify), directory)).notify(MESSAGE)
    assert not (directory / "hit").exists()
    return (directory / "out").read_text()


@pytest.mark.parametrize(
    ("notify", "expected"),
    [
        ("printf '[%s]' {message} > out", f"[{MESSAGE}]"),
        ('printf "[%s]" "a {message} b" > out 2>&1', f"[a {MESSAGE} b]"),
        ("printf '[%s]' 'a \"{message}\" b' | tee out", f'[a "{MESSAGE}" b]'),
        ("# it's here\nprintf '[%s]' \"it's {message}\" > out # isn't it", f"[it's {MESSAGE}]"),
        ("sh -c 'cat > out'", f"{MESSAGE}\n"),
    ],
)
async def test_the_notify_message_is_passed_intact_and_not_executed_by_the_shell(tmp_path, notify, expected):
    assert await notified(tmp_path, notify) == expected


async def test_the_message_json_placeholder_is_escaped_for_use_in_a_json_string(tmp_path):
    assert json.loads(await notified(tmp_path, """printf %s '{"text": "{message_json}"}' > out""")) == {"text": MESSAGE}


@pytest.mark.parametrize(
    "notify",
    [
        'ssh pager "echo {message}"',
        "ssh pager echo {message}",
        "sh -c 'echo {message}'",
        "echo {message} | sh",
        "eval echo {message}",
        "true&&sudo -i echo {message}",
        "echo $(echo {message})",
        "echo `echo {message}`",
        "cat <<END\n{message}\nEND",
        "A=/usr/bin/echo sh -c {message}",
        "(sh -c {message})",
        "echo 'a {message}",
        "echo {message} \\\n | sh",
        "python3 -c 'print({message_json})'",
        "echo {message} | ssh pager",
        "timeout 5 ssh -p 22 pager page {message}",
        "bash -o pipefail -c {message}",
        "echo {message} | xargs",
    ],
)
def test_a_notify_command_is_refused_if_it_passes_the_message_to_a_nested_shell(notify):
    with pytest.raises(PlanError, match="standard input: write notify = ") as error:
        plan(notify)
    plan(**tomllib.loads(str(error.value).partition(": write ")[2]))


@pytest.fixture
def script(tmp_path):
    (script := tmp_path / "page.sh").write_text('#!/bin/sh\nprintf %s "$2" > out')
    script.chmod(0o700)


@pytest.mark.usefixtures("script")
@pytest.mark.parametrize(
    "notify",
    [
        "./page.sh --text {message}",
        './page.sh --text "{message}"',
        "sh page.sh $(date +%s) {message}",
        "timeout 60 ./page.sh ssh.log {message}",
        """sh -c 'printf %s "$1" > out' _ {message}""",
    ],
)
async def test_the_notify_command_receives_the_message_as_a_single_argument(tmp_path, notify):
    assert await notified(tmp_path, notify) == MESSAGE


@pytest.mark.usefixtures("script")
async def test_the_suggested_replacement_for_a_rejected_notify_command_delivers_the_message(tmp_path):
    with pytest.raises(PlanError) as error:
        plan("./page.sh --text 'Kafka: {message}'")
    assert await notified(tmp_path, **tomllib.loads(str(error.value).partition(": write ")[2])) == f"Kafka: {MESSAGE}"


@pytest.mark.parametrize(
    "host", ["-h", "-oProxyCommand=x", "b 1", "b;c", "{properties}", "$(b)", "b'", "", "b\n", "😀"]
)
def test_a_plan_is_refused_if_a_host_name_is_empty_or_has_special_characters(host):
    with pytest.raises(PlanError, match='write 1 = "HOST"'):
        plan(host=host)


@pytest.mark.parametrize(
    "restart",
    [
        "ssh {host} cat {properties}",
        "sh -c 'cat {properties}'",
        "scp a {host}:{properties}",
        "cat $(ls {properties})",
        "ssh {host} 'cat < {properties}'",
        "ssh {host} 'cat < {properties}; true'",
    ],
)
def test_a_path_with_a_space_is_refused_if_the_command_passes_it_to_a_nested_shell(restart):
    with pytest.raises(PlanError, match="write properties = "):
        plan(properties="my nodes/{id}", restart=restart)


@pytest.mark.parametrize("name", ["my nodes", 'it\'s $(touch hit) "*"', "-n"])
@pytest.mark.parametrize(
    "restart",
    [
        "cat {properties}",
        'cat "{properties}"',
        "cat '{properties}'",
        "eval cat < {properties} && eval true",
    ],
)
def test_a_path_with_special_characters_reaches_a_local_command_as_a_single_argument(tmp_path, name, restart):
    (tmp_path / f"{name}1").write_text("content")
    command = plan(properties=name + "{id}", restart=restart).brokers.command(restart, 1)
    assert subprocess.check_output(command, shell=True, cwd=tmp_path) == b"content"
    assert not (tmp_path / "hit").exists()


@pytest.mark.parametrize("host", ["b-1.example.com", "admin@10.0.0.1", "[fe80::1%eth0]", "::1", "büro"])
def test_placeholders_are_substituted_and_other_braces_are_left_unchanged(host):
    command = plan(host=host).brokers.command("inspect -f '{{.State}}' k{id} ${id} \"{host}\" {properties}", 1)
    assert command == f"inspect -f '{{{{.State}}}}' k1 ${{id}} \"{host}\" 1.properties"


def test_placeholders_inside_a_substituted_value_are_not_expanded():
    assert plan(host="{id}", properties="{host}-{id}", restart="true").brokers.path(1) == "{id}-1"
