"""Root cause analysis: ``collector`` reads a cluster into a ``Snapshot``, and ``engine`` applies the rules to it."""
