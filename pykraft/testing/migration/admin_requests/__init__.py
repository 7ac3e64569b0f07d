"""Serves Metadata and the admin requests at the simulated brokers of a migration, in all three modes.

`service` adds the handlers of `pykraft.broker.apis` to a broker, and gives them what the broker knows as an image. In
KRaft mode, that is the metadata log. In the other modes, it is composed as in Kafka 3.9:

* Brokers and topics come from UpdateMetadata.
* Topic configs, quotas and SCRAM credentials come from ZooKeeper at each request.
* ACLs and broker configs are read at the start, and again when a change notification names them.

`znode_image` converts the znodes. `routing` decides who carries out a change. If that is a broker, `changes` runs the
KRaft controller's operation on the converted znodes, and writes the result back. `empty_logs` answers the few
requests about records that need none.
"""
