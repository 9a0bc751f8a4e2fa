"""A Django application with a heavy import, for benchmark.py."""
