"""The plan of a migration, and the server.properties that it gives each node in each stage."""
