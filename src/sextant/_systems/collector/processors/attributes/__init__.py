"""Changes the attributes of spans, data points and log records by a list of actions."""
