"""What lists and watches see: one watch cache per resource, and the readers and watchers that it serves."""
