"""How simulated brokers outside KRaft mode handle admin requests.

`routing` decides who carries out a request, and `changes` does so under ZooKeeper's controller, through `topics`,
`partitions`, `configs`, `clients` and `acls`. These share the rules for names, configs, quotas, credentials and ACLs
with the KRaft controller. Their docstrings list what succeeds in only one of the two modes. `znode_image` and
`descriptions` have what a broker tells its clients about the znodes.
"""
