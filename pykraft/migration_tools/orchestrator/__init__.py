"""Migrates a cluster from ZooKeeper by a plan, with rolling restarts, and rolls the migration back."""
