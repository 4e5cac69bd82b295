"""The paths of each OTTL context."""
