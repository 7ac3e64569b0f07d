"""The tools that look at a cluster or its recordings from outside. They work with Apache Kafka as with pykraft.

* `log` reads, diagnoses, edits and recovers metadata logs.
* `migration` checks and runs the migration of a real cluster.
* `replay` serves a recorded log to brokers, in place of a controller.
* `proxy` records the requests to any controller.
* `ui` shows logs, journals and running clusters in a browser.

No node imports a tool.
"""
