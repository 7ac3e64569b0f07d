"""Compares the outcomes of a migration procedure under pykraft and under Kafka's controllers, step by step.

With `like_kafka` they must be equal, apart from `Difference.REPLAYED_LOG`. Without it, the other documented differences
are tolerated too, and one of pykraft's safety checks (a guard) may make the runs diverge. pykraft must then report the
guard, the outcomes must differ as `GUARDS` says, and the comparison ends there.
"""

from copy import deepcopy

from pykraft.zookeeper import paths
from tests.core.migration.stories.comparison import unequal_parts

NOT_CONTROLLER = 41
WAITS = "WAIT_FOR_CONTROLLER_QUORUM"
SYNCS = "SYNC_KRAFT_TO_ZK"
NONE_RUNS = "no controller runs"

GUARDS = {
    "leftover-migration": ({"BECOME_CONTROLLER", SYNCS, "DUAL_WRITE", "WAIT_FOR_BROKERS"}, {WAITS}),
    "leftover-claim": ({"BECOME_CONTROLLER"}, {"DUAL_WRITE"}),
    "rolled-back": ({SYNCS, "DUAL_WRITE"}, {"BECOME_CONTROLLER"}),
    "older-log": ({"BECOME_CONTROLLER", SYNCS, "DUAL_WRITE"}, {WAITS}),
    "early-finalization": ({"no driver"}, {NONE_RUNS}),
    "changed-migration": ({"BECOME_CONTROLLER", "DUAL_WRITE"}, {"DUAL_WRITE"}),
    "leftover-config": ({SYNCS, "DUAL_WRITE"}, {"DUAL_WRITE"}),
    "topic-without-id": ({SYNCS}, {"DUAL_WRITE"}),
    "unreadable-znode": ({SYNCS}, {"DUAL_WRITE"}),
    "failed-copy": ({NONE_RUNS, "BECOME_CONTROLLER"}, {"WAIT_FOR_BROKERS"}),
    "malformed-znode": ({"DUAL_WRITE", "BECOME_CONTROLLER", NONE_RUNS}, {"WAIT_FOR_BROKERS"}),
    "other-cluster": ({"WAIT_FOR_BROKERS", "BECOME_CONTROLLER", "INACTIVE", SYNCS, "DUAL_WRITE"}, {NONE_RUNS}),
}
"""Maps each of pykraft's safety checks to the migration driver states expected in the situation that it detects.

Each value is (Kafka's possible states, pykraft's possible states).
"""


class Comparison:
    """Compares pykraft's outcomes with a recording of Kafka's, step by step.

    `told` collects the problems that pykraft reports. `listed` has the documented differences that occurred, and
    `unlisted` is the first undocumented one.
    """

    def __init__(self, recording, like_kafka):
        self._recording = recording
        self._like_kafka = like_kafka
        self._reported_count = 0
        self.told = []
        self.listed = set()
        self.unlisted = None
        self.steps = 0

    def add(self, pykraft):
        """Compare pykraft's outcome of the next step with Kafka's, and return whether the comparison can continue."""
        step = self._recording["story"]["steps"][self.steps]
        kafka = deepcopy(self._recording["outcomes"][self.steps])
        reported = self.told[self._reported_count :]
        self._reported_count = len(self.told)
        self.steps += 1
        lasting = {"replayed-log": self._replayed_log}
        if not self._like_kafka:
            lasting |= {
                "controller-epoch": self._controller_epoch,
                "rewrites": _rewrites,
                "lost-claim": _lost_claim,
                "deleted-migration": _inactive,
            }
        for name, remove in lasting.items():
            before = list(unequal_parts(kafka, pykraft))
            remove(kafka, pykraft)
            if list(unequal_parts(kafka, pykraft)) != before:
                self.listed.add(name)
        if kafka == pykraft:
            return True
        reasons = set() if self._like_kafka else _reasons_to_part(kafka, pykraft, reported)
        self.listed |= reasons
        if not reasons:
            self.unlisted = f"step {self.steps}, {step}: {list(unequal_parts(kafka, pykraft))[:3]}; told of {reported}"
        return False

    def _replayed_log(self, kafka, pykraft):
        """Ignore the emptied user znodes and orphaned topic configs that Kafka can leave after replaying its log."""
        if "replayed-log" not in self.told:
            return
        for path, content in list(kafka["znodes"].items()):
            parent, _, name = path.rpartition("/")
            is_emptied_user = parent == paths.CONFIG_USERS and not content["config"]
            if is_emptied_user or (parent == paths.CONFIG_TOPICS and paths.topic(name) not in kafka["znodes"]):
                del kafka["znodes"][path]
                pykraft["znodes"].pop(path, None)

    def _controller_epoch(self, kafka, pykraft):
        """Tolerate a higher /controller_epoch in pykraft's outcome than in Kafka's.

        A leader election that succeeds only because of the higher epoch is tolerated too, if pykraft has reported the
        `controller-epoch` problem.
        """
        if int(pykraft["znodes"][paths.CONTROLLER_EPOCH]) > int(kafka["znodes"][paths.CONTROLLER_EPOCH]):
            kafka["znodes"][paths.CONTROLLER_EPOCH] = pykraft["znodes"][paths.CONTROLLER_EPOCH]
            if "controller-epoch" in self.told and _has_zookeeper_controller(kafka) and pykraft["result"] is True:
                kafka["result"] = True


def _rewrites(kafka, pykraft):
    """Normalize both outcomes in place to ignore znode rewrites that do not change the metadata.

    A new Kafka controller writes its epoch into unchanged partition states. A new pykraft controller rewrites the
    assignment of a topic that changes during reconciliation, which adds empty reassignment maps.
    """
    for path, content in pykraft["znodes"].items():
        if (kafkas := kafka["znodes"].get(path)) is None:
            continue
        if path.endswith("/state"):
            content["controller_epoch"] = max(content["controller_epoch"], kafkas["controller_epoch"])
        elif path.rpartition("/")[0] == paths.BROKER_TOPICS:
            for key in ("adding_replicas", "removing_replicas"):
                if content.get(key) == {}:
                    kafkas.setdefault(key, {})


def _lost_claim(kafka, pykraft):
    if _has_zookeeper_controller(kafka) and (active_state(kafka), active_state(pykraft)) == ("DUAL_WRITE", "INACTIVE"):
        kafka["controllers"][kafka["leader"]] = "INACTIVE"


def _inactive(kafka, pykraft):
    if _lacks_offset(pykraft) and (active_state(kafka), active_state(pykraft)) == ("INACTIVE", WAITS):
        kafka["controllers"][kafka["leader"]] = WAITS


def _reasons_to_part(kafka, pykraft, reported):
    """Return the names of the documented differences that explain why Kafka and pykraft diverge at this step."""
    reasons = {
        name
        for name, (kafkas, pykrafts) in GUARDS.items()
        if name in reported and active_state(kafka) in kafkas and active_state(pykraft) in pykrafts
    }
    if kafka["migration"] == "PRE_MIGRATION" and [kafka["result"], pykraft["result"]].count([NOT_CONTROLLER]) == 1:
        reasons.add("pre-migration")
    if _lacks_offset(pykraft) and (active_state(kafka), active_state(pykraft)) == ("DUAL_WRITE", WAITS):
        reasons.add("deleted-migration")
    return reasons


def active_state(outcome):
    return outcome["controllers"].get(outcome["leader"], NONE_RUNS)


def _lacks_offset(outcome):
    return outcome["migration"] == "MIGRATION" and outcome["znodes"][paths.MIGRATION] != {"has_copy": True}


def _has_zookeeper_controller(outcome):
    return outcome["znodes"].get(paths.CONTROLLER, {}).get("kraftControllerEpoch") == -1
