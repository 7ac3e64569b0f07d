"""The in-memory broker of fixtures, `pykraft cluster` and simulated migrations.

`server.BrokerServer` assembles it from components that share one `state.BrokerState`. Every broker has a
`controller_client`, its `metadata` and a listener in `network`. For a broker that serves clients, `clients` adds
`storage`, `replication`, `groups` and `transactions`, and a module of `apis` for each client API.
"""
