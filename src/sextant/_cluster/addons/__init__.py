"""Add-ons built on the core components: model serving, pipelines, admission policies and image policies."""
