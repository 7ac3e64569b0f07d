"""Migrations that run on this machine, to try one out or to show one.

* `rehearse` migrates a copy of a real cluster's metadata, with simulated or real nodes.
* `scenarios` reproduces known problems of migrations.
* `lab_migrate` migrates a local Kafka cluster under load.
"""
