"""Starts and stops other receivers as the endpoints of an observer come and go."""
