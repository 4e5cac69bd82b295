"""Clients for admission webhooks and CRD conversion webhooks."""
