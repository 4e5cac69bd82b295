"""Gateway API support: listener validation, route attachment and the resulting status."""
