"""The fake broker. `server.BrokerServer` assembles it from parts that share one `state.BrokerState`.

Every broker has a `channel` to the controller, a `lifecycle`, a `metadata_fetcher` and a `listener`. The optional part
`clients` adds replicas with records (`replica_*`, `partition`) and the client APIs, with one module of `apis` for each.
"""
