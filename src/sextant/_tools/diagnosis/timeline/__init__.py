"""What happened first to a workload that does not serve, or to a request that fails.

Each source yields dated facts that are unusual in the workload's current life, and gives each a weight. ``ordering``
keeps the few that weigh most, the earliest among equals, and puts them in order. No source knows what a fact means, so
the timeline is there whether or not a rule has found the cause.
"""
