"""pykraft's broker responds to every short sequence of SASL requests as Kafka's broker does.

There are two exceptions. When both brokers disconnect a client for an out-of-order request, their last responses may
differ. And pykraft responds to a second ApiVersions before authentication, whereas Kafka closes the connection.
"""

import pytest

from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.readiness import STARTED
from pykraft.testing import cluster
from tests.wire.sasl_exchanges import CLOSED, LISTENERS, SETTINGS, STEPS, explore, last_outcome

PROTOCOLS = ",".join([*(f"{each}:SASL_PLAINTEXT" for each in LISTENERS), "PLAINTEXT:PLAINTEXT"])


def kafkas_outcomes(directory, release):
    addresses = {name: f"{HOST}:{free_port()}" for name in (*LISTENERS, "PLAINTEXT")}
    listeners = ",".join(f"{name}://{address}" for name, address in addresses.items())
    own = {"listeners": listeners, "advertised.listeners": listeners}
    own["listener.security.protocol.map"] = f"{PROTOCOLS},CONTROLLER:PLAINTEXT"
    with Lab(directory, release) as lab:
        controller = lab.kraft_controller(3000, cluster_id := new_cluster_id(), wait=False)
        broker = lab.kraft_broker(1, cluster_id, f"3000@{controller.address}", extra=SETTINGS | own, wait=False)
        broker.process.wait_log(STARTED, 120)
        return [(name, steps, outcome) for name in LISTENERS for steps, outcome in explore(addresses[name])]


def differences(outcomes, release):
    own = {"listeners": ",".join(f"{each}://:0" for each in LISTENERS), "listener.security.protocol.map": PROTOCOLS}
    with cluster(1, release=release, **SETTINGS, **own) as c:
        kafkas, found, diverged = {(name, *steps): outcome for name, steps, outcome in outcomes}, [], set()
        for (name, *steps), wanted in kafkas.items():
            if (name, *steps[:-1]) in diverged or steps[:2] == ["versions", "versions"]:
                diverged.add((name, *steps))
            elif (own_outcome := last_outcome(c.listeners[name], steps)) != wanted:
                diverged.add((name, *steps))
                next_ones = {kafkas.get((name, *steps, each), CLOSED) for each in STEPS}
                if next_ones | {last_outcome(c.listeners[name], [*steps, "versions"])} != {CLOSED}:
                    found.append((name, steps, wanted, own_outcome))
    return found


@pytest.mark.nightly
def test_every_sasl_exchange_has_the_same_outcome_as_in_kafka(tmp_path):
    outcomes = kafkas_outcomes(tmp_path, "3.9.1")
    assert len(outcomes) > 1000
    assert differences(outcomes, "3.9.1") == []
