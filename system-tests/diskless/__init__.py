"""The parts of diskless_test.py."""
