"""The scheduler's extension points."""
