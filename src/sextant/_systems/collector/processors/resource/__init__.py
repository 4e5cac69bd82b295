"""Changes the attributes of resources by a list of actions."""
