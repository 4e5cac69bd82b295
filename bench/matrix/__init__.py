"""Every ordinary input of the metrics server and the collector, beside the originals."""
