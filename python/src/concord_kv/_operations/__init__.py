"""Each operation, written once for both drivers. The server has the rules, and checks the limits."""
