"""Keeps the suite's brokers out of a cluster that others use.

A controller places any client's new partitions on the suite's brokers, which hold no data and are then unregistered.
"""

from pykraft.common.wording import counted
from pykraft.conformance.case import SkippedError
from pykraft.conformance.controller.brokers import UNUSED_PORT
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.core.image.model import BrokerRegistration


def _is_of_the_suite(broker: BrokerRegistration) -> bool:
    """Return whether a broker is one of an earlier run, which stays unfenced for a session if that run was killed."""
    return broker.id in BROKER_IDS and any(each.port == UNUSED_PORT for each in broker.listeners)


async def require_no_other_brokers(controller: Controller) -> None:
    """Raise SkippedError if the cluster has an unfenced broker of others, unless the user has said that it has."""
    async with controller.case():
        image = await controller.image_if_served()
    if controller.settings.brokers or controller.settings.allows_brokers:
        return
    if image is None:  # Every running broker fetches the log, even if the suite cannot read it.
        others = [each for each in controller.quorum.observers if each >= 0 and each not in BROKER_IDS]
    else:
        others = [each.id for each in image.brokers.values() if not each.fenced and not _is_of_the_suite(each)]
    if others:
        raise SkippedError(
            f"the cluster at {controller.address} is in use: it has {counted(len(others), 'running broker')}, such as"
            f" broker {min(others)}. The controller could place other clients' new partitions on the suite's brokers,"
            " where they would never get a leader. Test a controller without brokers, or give --allow-brokers if"
            " nobody creates topics or partitions during the run"
        )
