"""Native histogram math: buckets, arithmetic, quantiles and trimming. No function modifies its arguments."""
