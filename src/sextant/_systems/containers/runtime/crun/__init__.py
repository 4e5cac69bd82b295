"""crun as the default OCI runtime: when it is chosen, and what makes it confine and report as runc does."""
