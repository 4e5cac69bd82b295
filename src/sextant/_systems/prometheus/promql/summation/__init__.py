"""Sums and means for many steps at once, rounded as Prometheus rounds them one by one."""
