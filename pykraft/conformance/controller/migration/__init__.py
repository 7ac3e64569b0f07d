"""C-MIG: the migration from ZooKeeper (KIP-866).

A cluster migrates only once, so all cases are steps of one migration. Once the controller has taken over ZooKeeper, the
remaining steps are independent of each other.
"""

from importlib import import_module
from typing import Final

from pykraft.conformance.controller.migration.steps import GROUP as GROUP

MODULES: Final = ("takeover", "copied_metadata", "broker_requests", "dual_writes", "fencing")
"""The modules of migration steps, in the order in which they run. Importing a module adds its steps."""

for _module in MODULES:
    import_module(f"{__name__}.{_module}")
