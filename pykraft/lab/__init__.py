"""Runs real Kafka processes of any release: ZooKeeper, brokers, controllers, tools and clients.

A node starts in this way:

1. `programs` finds Java and Maven. `jars` fetches a release once, unless `downloads` finds the user's own copy, and
   `prepare` makes its later starts faster.
2. `cluster` gives the node `ports` and the properties of `configs`, with the certificates of `security` if needed.
3. `jvm` builds the command line, `process` runs it, and `readiness` waits until clients can use a broker.

`up` has the ready-made clusters of `pykraft lab up`. `clients` keep producing and consuming, `admin` runs Kafka's
AdminClient, and `facts` compares ZooKeeper with the metadata log. `launcher` builds the jar with which Kafka's start
script launches pykraft.

These invariants hold:

* No process outlives its lab, even after SIGKILL; see `guard`. The exception is a lab that the user leaves running,
  whose processes `state` records.
* `facts` does not use the migration's own conversions, so that it can find their mistakes.

Read `cluster`, `process` and `jars` first.
"""
