"""Further nodes on the cluster's first machine, for ``up --nodes``. Each has a network namespace of its own."""
