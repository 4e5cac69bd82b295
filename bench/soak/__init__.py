"""Memory and disk use over a long time, in several systems."""
