"""How a request reaches the store: connections, the program on demand, failover and retries."""
