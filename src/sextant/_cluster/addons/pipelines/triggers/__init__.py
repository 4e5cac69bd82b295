"""Tekton Triggers: webhooks and polled repositories that create runs."""
