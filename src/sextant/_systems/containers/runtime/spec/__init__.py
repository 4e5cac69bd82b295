"""Generating an OCI runtime spec from a CRI container config. No I/O, except reading the image's user database.

Promises: settings that this host's kernel would reject are reduced to the limits detected at start-up. Upstream
counterpart: containerd's internal/cri/opts.
"""
