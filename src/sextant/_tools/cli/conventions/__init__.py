"""What all commands have in common, as docs/reference/command-conventions.md describes it."""
