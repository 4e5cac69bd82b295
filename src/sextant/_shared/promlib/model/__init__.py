"""The Prometheus data model: labels, names, native histograms and batches of samples."""
