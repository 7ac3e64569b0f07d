"""Carries out the admin requests at the simulated brokers of a migration, while those are outside KRaft mode.

`znode_image` converts the znodes. `routing` decides who carries out a change. If that is a broker, `changes` runs the
KRaft controller's operation on the converted znodes, and writes the result back.
"""
