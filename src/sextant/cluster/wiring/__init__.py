"""From a cluster's settings and flags to each system's configuration and credentials."""
