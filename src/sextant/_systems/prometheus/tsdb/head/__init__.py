"""The head: the newest samples, in memory."""
