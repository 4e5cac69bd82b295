"""Makes a log record of each event in a cluster, from the start on."""
