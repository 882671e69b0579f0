"""Runs the application's functions for jobs. The requests of a worker are in `_operations`."""
