"""Diagnostics: request explanations, previews of changes, and proxy configuration dumps."""
