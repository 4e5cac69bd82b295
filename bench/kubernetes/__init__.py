"""The API server, the scheduler and the controllers."""
