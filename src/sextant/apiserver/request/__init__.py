"""One request: its path, user and body, the form of its reply, and the chain that it passes."""
