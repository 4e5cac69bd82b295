"""Tasks, timers and limits on the event loop."""
