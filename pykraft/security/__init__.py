"""Authentication of both sides of a connection with TLS and SASL, configured by Kafka's settings.

At startup, `settings` selects the settings of one listener or client. `tls_contexts` builds its TLS context from
`key_stores`, which reads `jks`, `pem` and PKCS12. `mechanisms` sets up SASL from the login modules that
`login_contexts` finds and `jaas` parses.

A listener's connection then takes this way:

1. `tls` makes the handshake, and `principals` maps the client's certificate to a principal.
2. `login` runs the SASL exchange with one mechanism: PLAIN in `sasl`, `scram`, `oauth` or `kerberos_server`.
3. The principal goes to `pykraft.core.controller.authorizer`. This package decides no permission.

`client` is the other side, for connections that pykraft opens to Kafka nodes. `zookeeper` reads the settings for
connections to ZooKeeper.

These invariants hold:

* A setting that Kafka would read is obeyed or refused at startup; `support` has the table.
* Where Kafka differs from an RFC or a library, the code follows Kafka.
* The steps of a `kerberos` client block, so they run in a thread.

Read `settings`, `login` and `client` first.
"""
