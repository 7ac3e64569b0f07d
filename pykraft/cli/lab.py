"""`pykraft lab`: local Apache Kafka clusters, and an end-to-end migration with checks."""

import argparse
import json
import shlex
import shutil
import sys
import tempfile
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Final

lazy import trio

from pykraft.broker.mode import BROKER_MODES, is_zookeeper_mode
from pykraft.cli.cluster import like_kafka_option, log_warnings, topic_option
from pykraft.cli.controller import key_value
from pykraft.cli.shared.common import (
    CANNOT_RUN,
    CHECK_FAILED,
    DONE,
    UsageError,
    add_subcommands,
    host_port,
    json_option,
    say,
    table,
)
from pykraft.cli.shared.termination import terminated_as_interrupted
from pykraft.common.path_checks import exists
from pykraft.core.log.files import without_sync
from pykraft.faults.plan import check_plan
from pykraft.lab import jars, releases, state, up
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.lab.launcher.jar import write_launcher
from pykraft.lab.prepare import prepare_all
from pykraft.lab.quorum import PYKRAFT
from pykraft.lab.security import PROTOCOLS
from pykraft.rehearsal.lab_migrate.lab_migration import LabMigration, Settings
from pykraft.rehearsal.lab_migrate.view import View, make_view
lazy from pykraft.cli.cluster.output import Output
lazy from pykraft.cli.lab_control import serve

KAFKA: Final = "kafka"
SUBCOMMANDS: Final = {
    "migrate": ("lab:add_migrate", "start a ZooKeeper cluster, migrate it to KRaft under load, and check the result"),
    "up": ("lab:add_up", "start a cluster, leave it running, and print its bootstrap.servers and processes"),
    "down": ("lab:add_down", "stop a cluster that was left running; its directory is kept"),
    "stop": ("lab:add_stop", "stop one node of a running cluster with SIGTERM, for a controlled shutdown"),
    "kill": ("lab:add_kill", "kill one node of a running cluster with SIGKILL"),
    "restart": ("lab:add_restart", "start one node of a running cluster again, after stopping it if it runs"),
    "launcher": ("lab:add_launcher", "write a jar with which Kafka's own start script runs pykraft as the controller"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `lab`."""
    parser.description = (
        "Run real ZooKeeper, broker and controller processes on this machine. Requires JDK 17, and Maven to"
        " download Kafka's jars once. Maven is not needed for a release whose unpacked download $PYKRAFT_KAFKA_HOME"
        " names."
    )
    parser.epilog = "example: pykraft lab up --release 4.4.0 --brokers 1"
    add_subcommands(parser, SUBCOMMANDS)


def add_migrate(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab migrate`."""
    parser.description = (
        "Start a ZooKeeper cluster with a producer and a consumer, migrate it to KRaft, and kill a broker in dual-write"
        " mode. Then report lost or duplicated messages, and differences between ZooKeeper and the metadata log."
    )
    parser.epilog = (
        "example: pykraft lab migrate --release 3.6.2,3.8.1,3.9.1 --brokers 3 --finalize --json\n"
        "Exit code: 0 all checks passed, 1 a check failed, 2 error."
    )
    option = parser.add_argument
    option(
        "--release",
        default=jars.DEFAULT_VERSION,
        type=_versions,
        metavar="RELEASE,…",
        help="Kafka release of the brokers, 3.4 to 3.9; several are assigned round-robin (default: %(default)s)",
    )
    _cluster_arguments(parser)
    option(
        "--partitions",
        type=_positive,
        default=50,
        metavar="N",
        help="approximate number of partitions (default: %(default)s)",
    )
    option("--rate", type=_positive, default=200, metavar="N", help="messages per second (default: %(default)s)")
    option(
        "--finalize",
        action="store_true",
        help="also restart the brokers in KRaft mode and finalize (default: stop in dual-write mode)",
    )
    option("--keep", action="store_true", help="leave the cluster running and print how to connect")
    option("--svg", type=Path, metavar="FILE", help="save the final dashboard as an SVG picture")
    json_option(parser, "print the report as JSON, and progress to stderr")
    parser.set_defaults(func=run_migrate)


def add_up(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab up`."""
    parser.description = (
        "Start a cluster of real Kafka, and leave it running. With --mode zookeeper and --control, the command stays"
        " until SIGTERM or SIGINT instead, and has the output and the routes of `pykraft cluster --mode zookeeper`."
    )
    parser.epilog = (
        "examples:\n  pykraft lab up --release 4.4.0 --brokers 1\n  pykraft lab up --controllers pykraft,3.9.1,4.4.0\n"
        "  pykraft lab up --mode zookeeper --control 127.0.0.1:8080 --topic orders:6:3 --controllers kafka"
    )
    option = parser.add_argument
    option(
        "--release",
        default=jars.DEFAULT_VERSION,
        type=_parse_kafka_version,
        metavar="RELEASE",
        help="Kafka release of the brokers, 3.4 to 4.4 (default: %(default)s)",
    )
    _cluster_arguments(parser)
    option("--mode", choices=BROKER_MODES, default="kraft", help="broker mode (default: %(default)s)")
    option("--faults", type=Path, metavar="FILE", help="TOML file of fault injection rules for the pykraft controller")
    option(
        "--control",
        type=host_port,
        metavar="HOST:PORT",
        help="serve the control interface of the pykraft controller, or of the migration, for `pykraft faults`",
    )
    json_option(parser)
    migration: Any = parser.add_argument_group("with --mode zookeeper and --control")
    topic_option(migration)
    like_kafka_option(migration)
    migration.add_argument(
        "--override",
        action="append",
        default=[],
        metavar="KEY=VALUE",
        type=key_value,
        help="set one of Kafka's settings on the brokers; can be repeated",
    )
    parser.set_defaults(func=run_up)


def add_down(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab down`."""
    parser.epilog = "example: pykraft lab down --data /tmp/pykraft-lab-x"
    parser.add_argument("--data", type=Path, required=True, metavar="DIR", help="directory that `lab up` printed")
    json_option(parser, 'print {"stopped": [NAME, …]}')
    parser.set_defaults(func=run_down)


def add_stop(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab stop`."""
    _node_arguments(parser, "stop", 'print {"stopped": [NAME]}')
    parser.set_defaults(func=partial(run_end_node, kill=False))


def add_kill(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab kill`."""
    _node_arguments(parser, "kill", 'print {"stopped": [NAME]}')
    parser.set_defaults(func=partial(run_end_node, kill=True))


def add_restart(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab restart`."""
    _node_arguments(parser, "restart", 'print {"started": NAME, "address": HOST:PORT}')
    parser.set_defaults(func=run_restart)


def _node_arguments(parser: argparse.ArgumentParser, command: str, json_help: str) -> None:
    parser.epilog = f"example: pykraft lab {command} broker-1 --data /tmp/pykraft-lab-x"
    parser.add_argument("node", metavar="NODE", help="a name that `lab up` printed, such as broker-1")
    parser.add_argument("--data", type=Path, required=True, metavar="DIR", help="directory that `lab up` printed")
    json_option(parser, json_help)


def add_launcher(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft lab launcher`."""
    parser.description = (
        "Write a small jar. With that jar first in CLASSPATH, kafka-server-start.sh runs pykraft for a node with"
        " process.roles=controller, and Kafka for any other node. The controller logs through Kafka's logging, and its"
        " gauges have Kafka's MBean names. $PYKRAFT_OPTS gives it options of `pykraft controller`, such as --faults."
    )
    parser.epilog = "example: pykraft lab launcher pykraft.jar"
    parser.add_argument("file", type=Path, metavar="FILE", help="the jar to write; an earlier launcher is replaced")
    json_option(parser, 'print {"jar": PATH}')
    parser.set_defaults(func=run_launcher)


def _cluster_arguments(parser: argparse.ArgumentParser) -> None:
    option = parser.add_argument
    option("--brokers", type=_positive, default=3, metavar="N", help="number of brokers (default: %(default)s)")
    option(
        "--controllers",
        type=_controllers,
        default=(PYKRAFT,),
        metavar="N|NAME,…",
        help="number of pykraft controllers, or the implementation of each controller: pykraft, kafka (the brokers'"
        " release), or a Kafka release such as 3.9.1 (default: 1)",
    )
    option(
        "--security",
        choices=PROTOCOLS,
        help="security protocol between brokers, controllers and ZooKeeper (default: plaintext)",
    )
    option("--data", type=Path, metavar="DIR", help="new or empty directory for data and logs (default: temporary)")


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text!r} is not a positive integer")
    return int(text)


def _parse_kafka_version(text: str) -> str:
    try:
        return jars.patch_release(text)
    except LabError as error:
        raise argparse.ArgumentTypeError(str(error)) from error


def _controllers(text: str) -> tuple[str, ...]:
    if text.isdecimal():
        return (PYKRAFT,) * _positive(text)
    return tuple(each if each in (PYKRAFT, KAFKA) else _parse_kafka_version(each) for each in text.split(","))


def _versions(text: str) -> tuple[str, ...]:
    return tuple(map(_parse_kafka_version, text.split(",")))


def _implementations(options: argparse.Namespace, version: str) -> tuple[str, ...]:
    """Return --controllers with `kafka` replaced by `version`."""
    return tuple(version if each == KAFKA else each for each in options.controllers)


def _new_directory(wanted: Path | None) -> Path:
    if wanted is None:
        return Path(tempfile.mkdtemp(prefix="pykraft-lab-"))
    if exists(wanted) and any(wanted.iterdir()):
        raise UsageError(f"{wanted} is not empty: give --data a new or empty directory")
    wanted.mkdir(parents=True, exist_ok=True)
    return wanted.absolute()


def _leave_running(lab: Lab, *, as_json: bool = False) -> str:
    """Leave the cluster running, and return a summary to print: its connection settings and processes.

    Unless `as_json` is set, the summary ends with the command that stops the cluster.
    """
    settings, summary = up.connection_settings(lab), up.summary(lab)
    state.leave_running(lab)
    if as_json:
        return json.dumps(summary, indent=1)
    nodes = summary["nodes"]
    processes = table((node["name"], f"pid {node['pid']}", node["address"], f"log {node['log']}") for node in nodes)
    stop = f"to stop the cluster: pykraft lab down --data {shlex.quote(str(lab.folder))}"
    return "\n".join([*map("=".join, settings.items()), processes, stop])


def run_migrate(options: argparse.Namespace) -> int:
    """Run the migration and print its report."""
    controllers = _implementations(options, releases.newest(options.release))
    settings = Settings(
        options.release, options.brokers, options.partitions, options.rate, controllers, options.finalize
    )
    if settings.has_tokens:
        releases.require_sasl(settings.newest, "the migration of a delegation token")
    view = make_view(json=options.json, svg=options.svg)
    with terminated_as_interrupted():
        versions = [each for each in (*settings.versions, *controllers) if each != PYKRAFT]
        prepare_all(versions, say, compiled=[settings.newest])
        return _migrate(options, settings, view, _new_directory(options.data))


def _migrate(options: argparse.Namespace, settings: Settings, view: View, directory: Path) -> int:
    with Lab(directory, settings.newest, sasl=settings.has_tokens, security=options.security) as lab:
        try:
            report = LabMigration(lab, settings, view).run()
            view.finish()
        except KeyboardInterrupt:
            say(f"interrupted: stopping all processes; the logs are in {directory}")
            return CANNOT_RUN
        finally:
            view.close()
        if options.json:
            print(json.dumps(report.to_json(), indent=1))
        if options.keep:
            print(_leave_running(lab), file=sys.stderr if options.json else sys.stdout)
    if report.passed and not options.keep and options.data is None:
        shutil.rmtree(directory)
    return DONE if report.passed else CHECK_FAILED


def run_up(options: argparse.Namespace) -> int:
    """Start a cluster, leave it running, and print how to connect."""
    has_zookeeper, controllers = is_zookeeper_mode(options.mode), _implementations(options, options.release)
    if has_zookeeper and jars.has_no_zookeeper(options.release):
        raise UsageError(f"Kafka {options.release} has no ZooKeeper mode: use --release 3.9 or earlier")
    check_plan(options.faults)
    if has_zookeeper and options.control is not None:
        return _serve_migration(options, controllers)
    if options.topic or options.override or options.like_kafka is not None:
        raise UsageError("--topic, --override and --like-kafka are for a migration: add --mode zookeeper and --control")
    given = {"--faults": options.faults and options.faults.absolute(), "--control": options.control}
    arguments = tuple(f"{flag}={value}" for flag, value in given.items() if value is not None)
    if arguments and has_zookeeper:
        raise UsageError("--faults needs a controller, which ZooKeeper mode has only in a migration: add --control")
    if arguments and controllers != (PYKRAFT,):
        raise UsageError("--faults and --control need a single pykraft controller: remove --controllers")
    if has_zookeeper and controllers != (PYKRAFT,):
        say(
            "warning: --controllers has no effect in ZooKeeper mode, which starts no KRaft controller without --control"
        )
    prepare_all([each for each in (options.release, *controllers) if each != PYKRAFT], say)
    with Lab(_new_directory(options.data), options.release, security=options.security) as lab:
        say(f"starting {'ZooKeeper' if has_zookeeper else 'controllers'} and brokers")
        if has_zookeeper:
            up.start_zookeeper_cluster(lab, options.brokers)
        else:
            up.start_kraft_cluster(lab, options.brokers, controllers, arguments)
        print(_leave_running(lab, as_json=options.json))
    return DONE


def _serve_migration(options: argparse.Namespace, controllers: tuple[str, ...]) -> int:
    """Run ZooKeeper-mode brokers and the routes that migrate them, until SIGTERM or SIGINT."""
    controller, *others = dict.fromkeys(controllers)
    if others:
        raise UsageError(f"--controllers has {controller} and {others[0]}: the controllers of a migration are alike")
    if controller != PYKRAFT and (options.faults is not None or options.like_kafka is not None):
        raise UsageError("--faults and --like-kafka are for pykraft's controllers: remove them, or --controllers")
    releases.require_migratable([options.release], [] if controller == PYKRAFT else [controller])
    prepare_all([each for each in (options.release, controller) if each != PYKRAFT], say)
    log_warnings()
    directory = _new_directory(options.data)
    with without_sync(directory), closing(Output(sys.stdout.buffer, as_json=options.json)) as emit:
        trio.run(serve, options, controller, directory, emit)
    if options.data is None:  # After an error it stays, since the message names a log there.
        shutil.rmtree(directory)
    return DONE


def run_down(options: argparse.Namespace) -> int:
    """Stop the processes that were left running."""
    return _print_stopped(options, state.end(options.data))


def run_end_node(options: argparse.Namespace, *, kill: bool) -> int:
    """Stop or kill one node."""
    return _print_stopped(options, [options.node] if state.end_node(options.data, options.node, kill=kill) else [])


def _print_stopped(options: argparse.Namespace, stopped: list[str]) -> int:
    print(json.dumps({"stopped": stopped}) if options.json else f"stopped: {', '.join(stopped) or 'none was running'}")
    return DONE


def run_restart(options: argparse.Namespace) -> int:
    """Start one node again, and print how to reach it."""
    node = state.restart_node(options.data, options.node)
    facts = {"started": node.name, "address": node.address, **up.control_settings([node])}
    print(json.dumps(facts) if options.json else "\n".join(f"{name}: {value}" for name, value in facts.items()))
    return DONE


def run_launcher(options: argparse.Namespace) -> int:
    """Write the jar that lets kafka-server-start.sh start pykraft, and print how to use it."""
    write_launcher(options.file, say)
    jar = str(options.file.absolute())
    usage = f"to start a controller: CLASSPATH={shlex.quote(jar)} bin/kafka-server-start.sh controller.properties"
    print(json.dumps({"jar": jar}) if options.json else usage)
    return DONE
