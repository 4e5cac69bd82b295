"""API objects that ``sextant up`` provides so that its systems work together. Counterpart: k3s' packaged components."""
