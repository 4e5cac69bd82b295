"""The ``sextant`` command line: kubectl-style commands at the top level, and servers under ``sextant run``."""

import gc

# Starting makes many objects that stay: at Python's own pace the collector would look at them again and again.
# This is here to precede the command's imports.
gc.set_threshold(50_000, 20, 20)
