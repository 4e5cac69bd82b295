"""The implementation of the kubectl-compatible commands."""
