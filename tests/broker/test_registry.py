"""Tests that the broker imports its API handlers lazily, and that its table of handler modules is correct."""

import pkgutil
import subprocess
import sys

import pytest

from pykraft.broker import apis, registry


def test_handled_apis_maps_each_api_to_the_module_that_registers_its_handler():
    table = registry.handled_apis()
    assert set(table.values()) == {module.name for module in pkgutil.iter_modules(apis.__path__)}
    registry.registered_settings()
    registered = {key: each.handle.__module__.rpartition(".")[2] for key, each in registry._handlers.items()}
    assert registered == table


@pytest.mark.integration
def test_starting_a_cluster_does_not_import_unused_api_handlers():
    program = (
        "import sys, pykraft.testing\n"
        "with pykraft.testing.cluster():\n"
        "    print(*(each for each in sys.modules if each.startswith('pykraft.broker.apis.')))"
    )
    imported = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True).stdout
    assert imported.split() == ["pykraft.broker.apis.fetch"]
