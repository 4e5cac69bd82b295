"""The ``pprof`` extension: CPU profiles of the collector."""
