"""Compares anything that speaks the client protocol with pykraft's broker, on generated sequences of requests.

The cluster under test is the *target*, and pykraft's broker is the *reference*. An *episode* is a sequence of requests
that is recorded on the reference and then replayed on the target. `suite` runs these stages:

1. Prepare. `discovery` reads the target's brokers, APIs and configs, and starts a matching reference.
2. Play. `search` takes episodes from `generator`. `playback` sends them to the target, and `translation` puts in the
   ids that the target has given out.
3. Compare. `comparison` reads both responses as a client would. `allowances` says for each API where a target may
   behave otherwise than Kafka. Fields that differ between any two clusters, such as ids, addresses and throttle times,
   are not compared: `own_values` checks each by itself, and `consistency` against earlier responses.
4. Investigate. `findings` gives each difference an id and a level. `investigation` repeats it, and `shrinking` shortens
   its episode. A difference that repeats is reported as a *cause*.
5. Report. `results` builds the report, and `terminal` prints it.

`fixed_cases` lists the scripted tests of rules that no comparison can check: those of the connection, of Fetch, and of
both kinds of consumer group.

These invariants hold:

* Every request but those of SASL is checked against `allow_list` before it is sent.
* `clean_up` removes the topics and groups of a run, as far as the target's APIs allow.
* The id of a difference is the same in every run, because users list it among their known failures.

Read `suite`, `search` and `comparison` first.
"""
