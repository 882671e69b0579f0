"""The cases of `small_disks_test.py`."""
