"""Code shared by heads and blocks: series references, selection and merging."""
