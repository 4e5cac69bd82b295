"""The ``groupbyattrs`` processor, which moves item attributes to the resource and merges identical resources."""
