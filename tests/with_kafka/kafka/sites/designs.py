"""Generates a secured cluster from a seed: its authentication, its controllers, and one misconfigured connection."""

import random
from dataclasses import dataclass
from itertools import product

from pykraft.toolkit.migration.progress.links import Link

BROKERS = ("broker-1", "broker-2")
ZOOKEEPER = "zookeeper"
DESK = "desk"
"""The name of the host on which the operator runs pykraft's migration commands."""
AUTHENTICATIONS = {
    "missing-right": ("certificates", "sasl", "kerberos"),
    "untrusted-certificate": ("certificates",),
    "wrong-login": ("sasl",),
    "unreachable-address": ("kerberos", "sasl", "certificates"),
}
"""Maps each kind of misconfiguration to the authentication methods with which it can occur."""
MISTAKES = list(product(Link, AUTHENTICATIONS))


@dataclass(frozen=True)
class Design:
    """Describes a secured cluster, and a misconfiguration (`mistake`) on one kind of its connections (`link`).

    With `is_late`, the misconfiguration is introduced by a controller restart during dual write. When the migration
    stalls, the operator rolls it back if `rolls_back` is set, and otherwise repairs the configuration.
    """

    authentication: str
    has_kafkas_controller: bool
    link: Link | None = None
    mistake: str | None = None
    is_on_all: bool = True
    is_late: bool = False
    rolls_back: bool = False

    @property
    def controllers(self):
        count = 1
        if self.link is Link.CONTROLLER_TO_CONTROLLER or (
            self.link is Link.CONTROLLER_TO_ZOOKEEPER and not self.is_on_all
        ):
            count = 2
        return tuple(f"controller-{3000 + number}" for number in range(count))

    @property
    def broken(self):
        """The (client host, server host) pairs whose connections the injected misconfiguration breaks."""
        sources, targets = {
            None: ((), ()),
            Link.CONTROLLER_TO_BROKER: (self.controllers, BROKERS),
            Link.BROKER_TO_CONTROLLER: (BROKERS, self.controllers),
            Link.CONTROLLER_TO_CONTROLLER: (self.controllers, self.controllers),
            Link.CONTROLLER_TO_ZOOKEEPER: (self.controllers, [ZOOKEEPER]),
        }[self.link]
        pairs = [(source, target) for source, target in product(sources, targets) if source != target]
        return pairs if self.is_on_all else pairs[-1:]


def generate(seed):
    """Return the cluster design for a seed.

    Any 16 consecutive seeds cover every misconfiguration on every kind of connection. Of seeds 0 to 15, half have
    Kafka's controller.
    """
    draw = random.Random(seed)
    cycle, place = divmod(seed, len(MISTAKES))
    row, column = divmod(place, len(AUTHENTICATIONS))
    link, mistake = MISTAKES[place]
    authentications = AUTHENTICATIONS[mistake]
    authentication = authentications[(row + cycle) % len(authentications)]
    if (link, mistake, authentication) == (Link.CONTROLLER_TO_CONTROLLER, "missing-right", "kerberos"):
        authentication = "certificates"  # With another principal, a controller could accept no connection either.
    return Design(
        authentication,
        has_kafkas_controller=(row + column + cycle) % 2 == 0,
        link=link,
        mistake=mistake,
        is_on_all=draw.random() > 0.5,
        is_late=link is Link.CONTROLLER_TO_BROKER and (column + cycle // 2) % 4 >= 2,
        rolls_back=(row + column + cycle // 4) % 4 in (0, 3),
    )
