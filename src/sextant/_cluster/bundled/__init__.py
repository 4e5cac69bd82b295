"""Built-in API objects that ``sextant up`` creates to connect its components, like k3s' packaged components."""
