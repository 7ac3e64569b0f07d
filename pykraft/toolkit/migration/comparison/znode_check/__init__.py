"""Compares a metadata image with the znodes of dual write, for the conformance suite and the simulator.

`facts` flattens an image, `zookeeper_facts` flattens the znodes alike, and `broker_readings` parses their values as a
broker does. Nothing here uses the migration's planner or codecs, because this package has to detect their bugs.
"""
