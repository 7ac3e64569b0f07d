"""`pykraft faults`: a client of a running controller's control interface."""

import argparse
import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

from pykraft.chaos.faults import FAULTS, TEXT_OPTIONS, fault_named, option_meanings, summary
from pykraft.chaos.faults import kind_named as fault_kind_named
from pykraft.cli.controller import read_token
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, add_commands, host_port, json_option
from pykraft.client.control import send
from pykraft.common.terminal import one_line
from pykraft.faults.kinds import KINDS, Form, RuleOption, kind_named, options_from_text


class Command(NamedTuple):
    """A subcommand: its HTTP request, summary, the arguments of its example, and its argparse arguments."""

    request: str
    summary: str
    example: str = ""
    arguments: Mapping[str, dict[str, Any]] = frozendict()


BROKER: Final = {"broker": {"type": int, "metavar": "ID", "help": "broker id"}}
RULE: Final[dict[str, dict[str, Any]]] = {
    "rule": {"type": int, "metavar": "RULE", "help": "rule number, as printed by `pykraft faults list`"}
}
HOLD: Final = {"--hold": {"action": "store_true", "help": "keep the broker fenced until `pykraft faults unfence`"}}
MIGRATION: Final[dict[str, dict[str, Any]]] = {
    "step": {"choices": ("hold", "step", "go"), "help": "hold: pause before STATE; step: run one state; go: resume"},
    "before": {"nargs": "?", "metavar": "STATE", "help": "for hold: a migration state, such as SYNC_KRAFT_TO_ZK"},
}
FILTERS: Final = {
    "words": {
        "nargs": "*",
        "metavar": "FIELD=VALUE",
        "help": "filter by a JSON field; wait_s=SECONDS waits for a match, or for count=N matches",
    }
}
WAIT: Final[dict[str, dict[str, Any]]] = {
    "words": {"nargs": "*", "metavar": "wait_s=SECONDS", "help": "wait at most this long"}
}
KIND: Final = {
    "kind": {"metavar": "KIND", "help": "on (Kafka requests), on_zookeeper, on_disk, or crash (of the controller)"},
    "words": {
        "nargs": "+",
        "metavar": "OPTION=VALUE",
        "help": "options of the rule, listed below, with TOML values; the name of the first option can be omitted",
    },
}
FAULT: Final[dict[str, dict[str, Any]]] = {
    "fault": {"metavar": "FAULT", "help": "the name of a fault, listed below"},
    "words": {"nargs": "*", "metavar": "OPTION=VALUE", "help": "options of the fault, with TOML values"},
}
ENDED: Final[dict[str, dict[str, Any]]] = {
    "fault": {"nargs": "?", "type": int, "metavar": "NUMBER", "help": "as printed by `inject` (default: all faults)"}
}
STAGE: Final[dict[str, dict[str, Any]]] = {
    "stage": {"metavar": "STAGE", "help": "quorum, dual-write, kraft-brokers or finalized"},
}
OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "options": {"nargs": "*", "metavar": "OPTION=VALUE", "help": "arguments of the route, with TOML values"}
}
OF_BROKER: Final[dict[str, dict[str, Any]]] = {
    "verb": {"choices": ("kill", "shut_down", "start", "restart"), "help": "restart is for a migration"},
    "node": {"type": int, "metavar": "ID", "help": "broker id"},
}
OF_CONTROLLER: Final[dict[str, dict[str, Any]]] = {
    "verb": {"choices": ("kill", "stop", "start", "restart"), "help": "restart is for a migration"},
    "node": {"type": int, "metavar": "ID", "help": "the controller's node id"},
}
OF_ZOOKEEPER: Final[dict[str, dict[str, Any]]] = {"verb": {"choices": ("stop", "start"), "help": "what happens"}}
BODY: Final = ("broker", "hold", "before", "stage")
"""The command-line arguments that are copied into the HTTP request's JSON body under the same names."""
_TEXTS: Final = {"release": RuleOption(Form.TEXT, "")}
"""The arguments of routes that stay text, although they look like numbers."""
COMMANDS: Final = {
    "add": Command("POST /{kind}", "add a fault injection rule", "on Fetch broker=2 delay_s=1.5 times=inf", KIND),
    "inject": Command("POST /inject/{fault}", "begin a fault of `pykraft cluster` by name", "freeze broker=2", FAULT),
    "injected": Command("GET /faults", "print the faults that were begun by name"),
    "end": Command("DELETE /faults/{fault}", "end a fault that was begun by name, or all", "1", ENDED),
    "list": Command("GET /rules", "print the rules and how often each has fired"),
    "wait": Command("GET /rules/{rule}", "print a rule; with wait_s, once it has fired", "3 wait_s=10", RULE | WAIT),
    "check": Command("GET /check", "fail unless every rule that is not optional has fired", "wait_s=10", WAIT),
    "mark": Command("GET /mark", "print a mark of this moment, for since=MARK"),
    "remove": Command("DELETE /rules/{rule}", "remove a rule", "3", RULE),
    "release": Command("POST /rules/{rule}/release", "release the requests that a rule is holding", "3", RULE),
    "clear": Command("DELETE /rules", "remove all rules"),
    "requests": Command("GET /requests", "print requests and their responses", "api=Fetch broker=2 wait_s=10", FILTERS),
    "events": Command("GET /events", "print the controller's events", "event=broker_fenced broker_id=2", FILTERS),
    "brokers": Command("GET /brokers", "print the registered brokers", "id=2 fenced=false wait_s=10", FILTERS),
    "topics": Command("GET /topics", "print the topics with their partitions", "name=orders", FILTERS),
    "fence": Command("POST /fence", "fence a broker until its next heartbeat", "2 --hold", {**BROKER, **HOLD}),
    "unfence": Command("POST /unfence", "undo `fence --hold`: the next heartbeat unfences the broker", "2", BROKER),
    "migration": Command(
        "POST /migration/{step}", "pause, single-step or resume a ZooKeeper migration", "hold DUAL_WRITE", MIGRATION
    ),
    "advance": Command(
        "POST /migration/advance", "migrate a cluster until the end of a stage", "dual-write", STAGE | OPTIONS
    ),
    "rollback": Command("POST /migration/rollback", "return a cluster to ZooKeeper mode", "wait_s=60", OPTIONS),
    "zk-diff": Command(
        "GET /migration/zk_diff", "print the changes that ZooKeeper lacks, and fail if there are any", "", WAIT
    ),
    "zookeeper": Command("POST /zookeeper/{verb}", "stop or start a migration's ZooKeeper", "stop", OF_ZOOKEEPER),
    "broker": Command(
        "POST /brokers/{node}/{verb}",
        "end or start a cluster's broker",
        "restart 2 mode=migration",
        OF_BROKER | OPTIONS,
    ),
    "controller": Command(
        "POST /controllers/{node}/{verb}", "end or start a controller", "start 3000", OF_CONTROLLER | OPTIONS
    ),
    "leader": Command("GET /leader", "print the active controller", "wait_s=10", WAIT),
    "kill-leader": Command("POST /kill_leader", "kill the active controller of a quorum, and print it"),
    "reset": Command("POST /reset", "remove rules, holds, requests and events; the metadata stays"),
    "restart": Command("POST /restart", "restart the controller on the same port and data directory"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft faults`; its subcommands set `func`."""
    parser.description = (
        "Inject faults into a running controller, inspect its requests and state, and fence brokers, or take a"
        " cluster through a migration. Start the controller or the cluster with --control."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft faults add on BrokerHeartbeat broker=2 error=NOT_CONTROLLER --control 127.0.0.1:8080\n"
        "  pykraft faults list --control 127.0.0.1:8080"
    )
    for name, command in add_commands(parser, {name: each.summary for name, each in COMMANDS.items()}).items():
        request, _, _, arguments = COMMANDS[name]
        command.epilog = _example(name)
        if arguments is KIND:
            command.epilog += "".join(f"\n\nOptions of {kind}: {', '.join(kind_named(kind).words)}" for kind in KINDS)
        if arguments is FAULT:
            command.source = "faults:describe_faults"
        for argument, settings in arguments.items():
            command.add_argument(argument, **settings)
        command.add_argument(
            "--control", type=host_port, required=True, metavar="HOST:PORT", help="address of the control interface"
        )
        command.add_argument("--control-token", type=Path, metavar="FILE", help="file with the access token, if any")
        json_option(command, "print one JSON object per line")
        command.set_defaults(func=run, request=request)


def _example(command: str) -> str:
    return f"example: pykraft faults {f'{command} {COMMANDS[command].example}'.strip()} --control 127.0.0.1:8080"


def describe_faults(parser: argparse.ArgumentParser) -> None:
    """List all faults and their options in the help of `pykraft faults inject`."""
    meanings: dict[tuple[str, str], list[str]] = {}
    lines = [parser.epilog or "", "", "Faults:"]
    for name, kind in FAULTS.items():
        lines.append(f"{name} ({', '.join(option_meanings(kind))}): {summary(kind)}")
        for pair in option_meanings(kind).items():
            meanings.setdefault(pair, []).append(name)
    lines += ["", "Options:"]
    for (option, meaning), names in sorted(meanings.items()):
        lines.append(f"{option}{f' of {names[0]}' if len(names) == 1 else ''}: {meaning}")
    parser.epilog = "\n".join(lines)


def _fault_options(name: str, words: list[str]) -> dict[str, object]:
    """Return the checked options of a fault. Raises FaultError, UsageError."""
    fault_kind_named(name)
    texts = dict.fromkeys(TEXT_OPTIONS, RuleOption(Form.TEXT, ""))
    return fault_named(name, options_from_text(texts, _parse_pairs("inject", words))).options


def run(options: argparse.Namespace) -> int:
    """Send a `pykraft faults` subcommand to the HTTP control interface, and print the response."""
    given = vars(options)
    method, path = options.request.format_map(given).split()
    body: dict[str, object] = {name: given[name] for name in BODY if given.get(name) is not None}
    if method == "GET":
        path += f"?{urlencode(_parse_pairs(options.action, given.get('words', ())))}"
    elif options.action == "inject":
        body = _fault_options(options.fault, options.words)
    elif options.action == "end" and options.fault is None:
        path = "/faults"
    elif "options" in given:
        body |= options_from_text(_TEXTS, _parse_pairs(options.action, options.options))
    elif "words" in given:
        rule_options = kind_named(options.kind).words
        body = options_from_text(
            rule_options, _parse_pairs(options.action, options.words, first=next(iter(rule_options)))
        )
    response = send(options.control, method, path, body, read_token(options.control_token))
    if options.action == "zk-diff":
        print(
            json.dumps(response) if options.json else "\n".join(map(one_line, response["missing"])) or "no difference"
        )
        return CHECK_FAILED if response["missing"] else DONE
    for item in response if isinstance(response, list) else [response]:
        if "rule" in item and not options.json:
            print("{rule:<4} {description}: applied to {applied} of {matched}, holds {held}".format(**item))
        elif "fault" in item and not options.json:
            details = filter(None, [item["note"], "" if item["ended_ms"] is None else "ended"])
            print(one_line("; ".join(["{fault:<4} {description}".format(**item), *details])))
        elif "zookeeper" in item and not options.json:
            print("; ".join("broker {id} in {mode} mode".format(**each) for each in item["brokers"]))
        elif "mark" in item and not options.json:
            print(item["mark"])
        elif item:
            print(json.dumps(item))
    return DONE


def _parse_pairs(command: str, words: list[str], first: str | None = None) -> dict[str, str]:
    """Parse NAME=VALUE pairs. A first value without a name gets the name `first`. Raises UsageError."""
    pairs = {}
    for number, argument in enumerate(words):
        name, equals, value = argument.partition("=")
        if not equals:
            if number or first is None:
                raise UsageError(f"{argument!r} is not NAME=VALUE; {_example(command)}")
            name, value = first, argument
        pairs[name] = value
    return pairs
