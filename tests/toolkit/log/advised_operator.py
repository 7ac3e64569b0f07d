"""An operator who does what `log diagnose` advises, word for word and in the printed order.

The operator knows only whose disks were replaced, and acts on a *site*, which has these members:

| member | meaning |
|---|---|
| `log` | the path of the controller's directory |
| `replaced` | the brokers that lack their old disks |
| `is_running(id)`, `start(id)`, `stop(id)` | the last two return once the broker is unfenced or fenced |
| `copy(id)` | saves the messages on a stopped broker's disks |
| `elect(topic, is_unclean=)` | holds an election for partition 0 |
"""

import re

from pykraft import open_log

ROUNDS_MAX = 8
BROKERS = r"brokers? (\d+(?:(?:, | and )\d+)*)"
OUTAGES = "offline-partition", "fenced-broker"


def partition(site, topic):
    return open_log(site.log).image().topics_by_name[topic].partitions[0]


def follow_advice(site):
    """Diagnose and repair until all partitions have leaders and all brokers run. Return the repairs that were read."""
    read = []
    for _ in range(ROUNDS_MAX):
        findings = open_log(site.log).diagnose()
        if not any(each.kind in OUTAGES for each in findings):
            return read
        read += [each.repair for each in findings]
        _Round(site, findings).follow()
    raise AssertionError(f"the advice does not end the outage: {findings}")


def _named(pattern, text):
    found = re.search(pattern, text)
    return [*map(int, re.findall(r"\d+", found[1]))] if found else []


class _Round:
    """The repairs of one diagnosis."""

    def __init__(self, site, findings):
        self._site, self._findings = site, findings
        self._held = site.replaced & {
            *_named(f"Start or restart {BROKERS} only with the old disks", findings[0].repair)
        }
        self._given_up = []
        self._has_acted = False

    def follow(self):
        site, first = self._site, self._findings[0].repair
        for key in _named(f"Stop {BROKERS} now", first):
            if key in site.replaced or "unless you know that the old disks" not in first:
                site.stop(key)
        copied = _named(f"Copy the log directories of {BROKERS} before a start, unless they are new", first)
        if site.replaced.intersection(_named(f"before a start if {BROKERS} came back without the old disks", first)):
            copied += _named(f"Copy the log directories of {BROKERS} before a start if", first)
        for key in {*copied} - site.replaced:
            site.copy(key)
        for finding in self._findings:
            if finding.kind == "offline-partition":
                self._repair_partition(finding.topic, finding.repair)
            elif finding.kind == "fenced-broker" and re.search("[Ss]tart (it|them)", finding.repair):
                self._start(finding.broker)
        for topic, last in () if self._has_acted else self._given_up:  # "After all other repairs"
            self._held.difference_update(last)
            for key in last:
                self._start(key)
            site.elect(topic, is_unclean=False)

    def _start(self, key):
        if key not in self._held and not self._site.is_running(key):
            self._site.start(key)
            self._has_acted = True

    def _repair_partition(self, topic, repair):
        site = self._site
        advice, _, last_resort = repair.partition("If the messages there are lost")
        last = _named(rf"Start {BROKERS}(?: only with the old disks)?\.", advice)
        intact = [key for key in last if key not in site.replaced or not last_resort]
        for key in intact:
            self._start(key)
        if "Run `kafka-leader-election --election-type preferred`" in advice:
            site.elect(topic, is_unclean=False)
        elif last and not intact and partition(site, topic).leader < 0:
            ranked = _named(r"other replica first \((?:by the log, )?broker (\d+(?:, else \d+)*)", last_resort)
            if (best := next((key for key in ranked if key not in site.replaced), None)) is None:
                self._given_up.append((topic, last))
                return
            self._start(best)
            replicas = partition(site, topic).replicas
            for key in replicas[: replicas.index(best)]:
                site.stop(key)
            site.elect(topic, is_unclean=True)
            self._has_acted = True
