"""The node's network: keeps packet rules and DNS in step with the API."""
