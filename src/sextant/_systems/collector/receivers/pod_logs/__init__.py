"""The ``pod_logs`` receiver: the output of a cluster's containers, as log records for the explorer."""
