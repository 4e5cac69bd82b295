"""A TaskRun is one pod for each attempt."""
