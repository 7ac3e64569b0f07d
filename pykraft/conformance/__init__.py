"""Conformance tests over the wire: of KRaft controllers, of brokers, and of anything that serves Kafka clients.

The cases are in a package for each kind of target: `controller`, `broker` for KRaft mode, and `zk_broker` for ZooKeeper
mode. `catalog` lists their groups. `endpoint` is a suite of its own, which compares a target with pykraft's broker and
shares the reports. A run of the other suites, which `suite` leads, has these steps:

1. Select. `runner` picks the cases, and skips those whose flags are missing or whose `needs` the target does not list.
2. Check. A `case` talks to the target over the recorded connections of `wire`. A failed check raises an error with the
   compared `rows`.
3. Judge. `runner` turns that error into a verdict, and repeats a case that the machine or an election has disturbed.
   `known` then applies the list of known failures.
4. Summarize. `causes` groups the failures by what has to be fixed, and `abilities` says what the target can do.
5. Write. `report` is the JSON, `terminal` and `junit` are the other outputs, and `transcript` decodes frames for them.
   `waits` names what the run is waiting for, for the progress in `terminal`.

Other commands read stored reports. `matrix` and its HTML `pages` compare them with each other and with Kafka's in
`reference`, and `replay` sends a case's requests again. `commands` builds the command line for one case.

These invariants hold:

* A case id is never reused, because users keep ids in their known failures.
* `report.SUITE` rises when an existing case checks something else. A stored report keeps its own number.
* Each case for a controller or a broker has a mutant: a fault with which it must fail.

Read `case`, `runner` and the group `controller.registration` first.
"""
