"""Labels, native histograms and exemplars in the packed form in which they travel from a decoder to the storage.

Each is one ``bytes`` value, which compiled code writes straight from the wire and the garbage collector never visits.
A batch has a column of such values beside a column of sample indexes (``columns``). ``Labels``, ``Histogram`` and
``Exemplar`` objects are made only for code that asks for them. The packed forms never leave the process.
"""
