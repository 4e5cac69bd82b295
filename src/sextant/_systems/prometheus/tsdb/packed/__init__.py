"""The TSDB's work on packed histograms and exemplars, whose layouts ``promlib.columns.packed`` describes.

All modules but ``tables`` are meant to be compiled by mypyc, and also run as they are.
"""
