"""One run of ``sextant dev`` from the build to its verdict, and the loop that repeats it."""
