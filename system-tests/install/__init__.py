"""The parts of install_test.py."""
