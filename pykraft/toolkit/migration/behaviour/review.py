"""Turns a comparison of the cluster's behaviour into findings for the operator. Pure."""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from typing import Final

from pykraft.common import real_time
from pykraft.common.terminal import one_line
from pykraft.common.wording import some
from pykraft.toolkit.migration.behaviour.baseline import Baseline
from pykraft.toolkit.migration.behaviour.comparison import Difference
from pykraft.toolkit.migration.behaviour.observation import Aspect, Observation
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity, blocker, warning

LISTED_MAX: Final = 10
"""The maximum number of differences listed per category. One further finding counts the rest."""

_ALTER_POLICY: Final = "alter.config.policy.class.name"
_LOGIN: Final = "give the plan an administrator's login as `broker_command_config`, on a host that reaches the brokers"


def unaccepted(differences: Iterable[Difference], acceptances: Acceptances) -> list[Difference]:
    """Return the differences that the plan does not accept."""
    return [difference for difference in differences if not acceptances.accepts(difference.id)]


def difference_findings(
    differences: Sequence[Difference], baseline: Baseline, *, can_stop: bool, lost: Collection[Difference] = ()
) -> list[Finding]:
    """Return findings for the differences: blockers if the migration can still stop, otherwise warnings.

    The differences of an aspect beyond the first LISTED_MAX share one finding. `lost` are those that the copy caused.
    """
    severity = Severity.BLOCKER if can_stop else Severity.WARNING
    since = real_time.utc_text("%Y-%m-%d %H:%M UTC", baseline.recorded_s)
    findings, counts = [], Counter[str]()
    for difference in differences:
        counts[difference.aspect] += 1
        if counts[difference.aspect] > LISTED_MAX:
            continue
        cause = f"the baseline is from {since}"
        if difference.aspect == Aspect.END_OFFSET:
            cause = "messages may be lost: check the logs of its replicas"
        elif difference.store:
            cause = "a broker does not serve what is stored: its log may say why"
        elif difference in lost:
            cause = "the copy from ZooKeeper lacks it, and ZooKeeper shows no client's change of it"
        remedy = f"{cause}. Fix it, roll back, or add its id to `accept` in the plan" if can_stop else cause
        findings.append(
            Finding(
                Code.CHANGED, severity, one_line(difference.name), one_line(difference.change), remedy, difference.id
            )
        )
    for aspect, count in counts.items():
        if count > LISTED_MAX:
            problem = f"has {count - LISTED_MAX} more differences"
            remedy = "they are listed once those above are fixed or accepted; this id accepts all, later ones too"
            findings.append(
                Finding(Code.CHANGED, severity, aspect, problem, remedy if can_stop else "", f"{Code.CHANGED}:{aspect}")
            )
    return findings


def unexplained_findings(differences: Sequence[Difference]) -> list[Finding]:
    """Return a warning for the differences in the copy that may be changes of clients, if there are any."""
    problem = (
        f"differs from the time before it in {one_line(some([each.name for each in differences]))}, and the brokers"
        " have purged the notifications that show the changes of clients"
    )
    remedy = "check that clients have made these changes"
    return [warning(Code.NOT_COMPARED, "copy", problem, remedy)] if differences else []


def wrong_id_findings(observation: Observation) -> list[Finding]:
    """Return a blocker for each topic with inconsistent topic ids, whose logs a restart would treat as stray."""
    return [
        blocker(
            Code.WRONG_TOPIC_ID,
            name,
            f"has another id in the cluster's metadata than in {place}, so a restart would set its messages aside",
            "before the copy, or after a rollback: write the id from partition.metadata of a replica into the topic's"
            " znode, then delete /controller",
        )
        for name, place in sorted(observation.wrong_ids.items())
    ]


def policy_findings(observation: Observation) -> list[Finding]:
    """Return a warning if the brokers have an alter config policy, which a KRaft controller calls more often."""
    if not any(config.get(_ALTER_POLICY) for config in observation.facts.get(Aspect.BROKER_CONFIG, {}).values()):
        return []
    problem = "will also judge the configs of every new topic, which it does not in ZooKeeper mode"
    return [warning(Code.WIDER_POLICY, _ALTER_POLICY, problem, "check that it accepts the topics that clients create")]


def gap_findings(observation: Observation) -> list[Finding]:
    """Return a warning for each part of the cluster's behaviour that could not be observed, and so is not compared."""
    return [
        warning(Code.NOT_COMPARED, name, f"is not compared: {one_line(reason)}", _remedy(reason))
        for name, reason in observation.gaps.items()
    ]


def _remedy(reason: str) -> str:
    is_access = any(word in reason for word in ("rejected", "cannot be queried", "does not list"))
    return _LOGIN if is_access else "check it yourself after each stage"


def late_finding() -> Finding:
    """Return the warning that the cluster's behaviour was not recorded before the first broker restarted."""
    return warning(
        Code.NOT_COMPARED,
        "earlier-steps",
        "are not compared: the cluster's behaviour was not recorded before the first broker restarted",
        "check the defaults of new topics, policies and authorization yourself; later steps are compared",
    )
