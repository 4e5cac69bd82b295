"""Container log files: reading, rotation and termination messages."""
