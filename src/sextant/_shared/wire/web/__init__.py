"""What Sextant's web pages share: the components and the style in ``ui``, and the code that serves static files."""
