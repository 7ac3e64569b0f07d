"""What the pytest plugin checks at the end of a test, and adds to the report of a failure."""
