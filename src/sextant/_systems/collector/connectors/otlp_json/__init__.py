"""The connector ``otlp_json``."""
