"""The Gateway API: which listeners are valid, which routes attach to them, and the status that says so."""
