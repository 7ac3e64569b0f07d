"""The option --from-log of `pykraft cluster`, and those that go with it."""

import argparse
import re

from pykraft.cli.shared.common import UsageError, client_security, command_config_option
lazy from pykraft.cli.log.common import log_path
lazy from pykraft.common.progress import Bar
lazy from pykraft.testing.clusters.from_log.shape import Shape
lazy from pykraft.testing.clusters.from_log.source import controller_addresses, recorded_state


def from_log_options(parser: argparse.ArgumentParser) -> None:
    """Add --from-log and its related options, without importing `pykraft log`, which would slow every start."""
    parser._negative_number_matcher = re.compile(r"-[0-9]")  # `-10m` is a value.  # noqa: SLF001 - argparse has no public way
    option = parser.add_argument
    option(
        "--from-log",
        nargs="?",
        const="",
        metavar="LOG",
        help="start with the release, brokers, topics, leaders, ISRs, configs, ACLs and quotas of a recorded cluster,"
        " and empty partitions. LOG is as for `pykraft log`, a controller's HOST:PORT, or a raw ZooKeeper dump",
    )
    option(
        "--until",
        metavar="OFFSET|TIME",
        help="the point in that log, such as 1200, 2024-05-01T12:00:00Z, 12:00:00, or -10m (default: its end)",
    )
    option("--bootstrap-controller", metavar="HOST:PORT,…", help="read that log from these running controllers")
    command_config_option(parser)
    option("--skip-unknown", action="store_true", help="leave out record types that Apache Kafka does not define")


def shape_of(options: argparse.Namespace) -> Shape | None:
    """Read the cluster layout from --from-log or --bootstrap-controller; return None without these options.

    Raises PykraftError, OSError.
    """
    if options.from_log is None and options.bootstrap_controller is None:
        for name in ("until", "command_config", "skip_unknown"):
            if getattr(options, name):
                raise UsageError(f"--{name.replace('_', '-')} is for --from-log: give that, too")
        return None
    if bool(options.from_log) == bool(options.bootstrap_controller):
        raise UsageError("give either --from-log LOG or --bootstrap-controller")
    if options.racks or options.brokers is not None or options.broker_ids:
        raise UsageError("the log has the brokers and their racks: leave out --brokers, --broker-ids and --racks")
    named = options.from_log or options.bootstrap_controller
    is_live = bool(controller_addresses(named))
    if options.bootstrap_controller and not is_live:
        raise UsageError(f"--bootstrap-controller {named}: give HOST:PORT,…")
    if options.command_config is not None and not is_live:
        raise UsageError("--command-config is for a running quorum: leave it out to read a path")
    with Bar("read") as bar:
        image, assumed = recorded_state(
            named if is_live else log_path(named),
            options.until,
            skip_unknown=options.skip_unknown,
            security=client_security(options),
            progress=bar,
        )
    return Shape(image, options.release, authorizer=options.authorizer, assumed=assumed)
