"""The newest samples, in memory."""
