"""The ``span_metrics`` connector, which derives call counts and duration histograms from spans."""
