"""``sextant init``: the templates of a new project, and the code that fills them in."""
