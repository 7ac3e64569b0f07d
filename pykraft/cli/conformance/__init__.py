"""`pykraft conformance`: tests any implementation of a KRaft controller, a broker or the client protocol."""

import argparse
from typing import Final

from pykraft.cli.shared.common import add_subcommands

SUBCOMMANDS: Final = {
    "controller": ("conformance.controller:add_controller", "test a running KRaft controller"),
    "broker": ("conformance.broker:add_broker", "test a broker, with pykraft as its controller"),
    "endpoint": ("conformance.endpoint:add_endpoint", "test a broker, proxy or mock through the client protocol"),
    "list": ("conformance.cases:add_list", "print the id, level and title of every test case"),
    "matrix": ("conformance.matrix:add_matrix", "compare several reports in one table"),
    "replay": ("conformance.replay:add_replay", "send the recorded requests of a case again"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `conformance`."""
    parser.description = "Test whether a controller, broker or endpoint behaves as Kafka's nodes and clients require."
    parser.epilog = "example: pykraft conformance controller --bootstrap-controller 127.0.0.1:9093"
    add_subcommands(parser, SUBCOMMANDS)
