"""Request handling: URL parsing, users, bodies, content negotiation and the handler chain."""
