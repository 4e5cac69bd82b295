"""The ``loadbalancing`` exporter, which spreads telemetry over backends and keeps related data together."""
