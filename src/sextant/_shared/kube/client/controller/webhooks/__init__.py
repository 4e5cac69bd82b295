"""An operator's admission and conversion webhooks: their handlers, certificates, configuration and server."""
