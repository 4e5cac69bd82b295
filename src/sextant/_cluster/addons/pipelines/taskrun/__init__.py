"""Execution of Tekton TaskRuns, with one pod for each attempt."""
