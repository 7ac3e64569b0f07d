"""The APIs that the fake broker serves to clients, one module per group; `clients.ClientService` lists them."""
