"""What a plan can tell about a custom resource without its operator: whether it is valid, and what it refers to."""
