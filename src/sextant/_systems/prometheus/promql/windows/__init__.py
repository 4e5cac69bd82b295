"""Per-window range functions: the non-vectorized path, used for native histograms and start timestamps."""
