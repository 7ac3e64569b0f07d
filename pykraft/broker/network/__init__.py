"""A broker's listener, and the dispatch of each request to the handler of its API."""
