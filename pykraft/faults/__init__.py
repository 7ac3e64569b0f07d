"""Fault injection: rules that reject, delay, change or drop the messages of controllers, brokers and ZooKeeper.

1. A rule comes from a test's handle, the control interface or a TOML `plan`. `kinds` lists the kinds of rules and their
   options for all three.
2. `interceptors` puts the rules into a node's `pykraft.gate`, through which every message passes.
3. `requests`, `zookeeper`, `disk` and `crash` each match their kind of message and apply the fault. A request can be
   selected by its `fields` or its `topics`.
4. `rule` counts how often a rule has fired, and keeps the messages that it holds.

These invariants hold:

* Only the gate matches rules. It also applies their faults, except that it hands an error for a broker's request to
  the broker. A handler with `injects=True` applies that error itself, for example to only one partition.
* A kind of rule has the same name and options in Python, HTTP and TOML.

Read `rule`, `requests` and `kinds` first.
"""
