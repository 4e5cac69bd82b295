"""What the parts of the metrics system say to each other: samples as columns, and a storage's interface.

Pure data, no I/O. PromQL reads through ``storage.Queryable`` and knows no storage; rules, remote write and OTLP write through
``storage.Appendable`` and know none either. Labels, matchers and histograms are ``sextant.prometheus``'s.
"""
