"""The HTTP control interface, which offers the test API (`Handle`) as JSON to other processes and languages."""
