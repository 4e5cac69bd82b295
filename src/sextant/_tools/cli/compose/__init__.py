"""The verbs and flags of ``sextant compose`` and of the ``docker`` link. ``compose`` carries them out."""
