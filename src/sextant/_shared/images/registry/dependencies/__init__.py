"""The registry's caching proxy for Go modules and Python packages. Upstream counterparts: Athens and devpi."""
