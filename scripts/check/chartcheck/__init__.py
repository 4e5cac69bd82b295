"""The parts of ``check_charts.py``."""
