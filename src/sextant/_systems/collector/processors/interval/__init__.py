"""The ``interval`` processor, which aggregates metrics and emits each series' latest value once per interval."""
