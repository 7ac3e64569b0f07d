"""Reads docs/examples/compose.yaml as Compose does: the services' mounts, and the order in which they start."""

from graphlib import TopologicalSorter
from pathlib import Path

from ruamel.yaml import YAML

FILE = Path(__file__).parents[2] / "docs/examples/compose.yaml"
CONTENT = YAML(typ="safe").load(FILE)
SERVICES = CONTENT["services"]
BROKERS = ("broker-0", "broker-1", "broker-2")


def _mounts(name):
    """Return the source of each of a service's mounts by its path in the container; "" for an anonymous volume."""
    entries = [each.split(":") if ":" in each else ["", each] for each in SERVICES[name].get("volumes", ())]
    return {target: source for source, target, *_ in entries}


def mounted_files(name):
    """Return the text of each file that a service mounts, by its path in the container."""
    return {path: (FILE.parent / source).read_text() for path, source in _mounts(name).items() if source[:1] == "."}


def volumes(name):
    """Return the name of each of a service's volumes by its path in the container; "" for an anonymous one."""
    return {path: source for path, source in _mounts(name).items() if source[:1] != "."}


def start_order():
    """Return the groups of services that start together, first to last. Compose stops them from last to first."""
    order = TopologicalSorter({name: service.get("depends_on", ()) for name, service in SERVICES.items()})
    order.prepare()
    groups = []
    while order.is_active():
        groups.append(sorted(order.get_ready()))
        order.done(*groups[-1])
    return groups
